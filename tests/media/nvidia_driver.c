/* What FFmpeg needs of NVIDIA's driver to decode, in the memory of the CPU. test_nvdec_driver.py draws the pictures. */

#include <stdlib.h>
#include <string.h>

#include <ffnvcodec/dynlink_cuda.h>
#include <ffnvcodec/dynlink_cuviddec.h>

typedef struct {
    int pitch, height;
    char *surfaces;
} Decoder;

int (*draw)(const void *coded, int size, void *surface, int pitch, int height);

static char *surface(Decoder *decoder, int index) {
    return decoder->surfaces + index * decoder->pitch * decoder->height * 2;
}

int cuCtxGetCurrent(void **context) { *context = &draw; return 0; }
int cuDeviceGetAttribute(int *alignment, int attribute, int device) { *alignment = 256; return 0; }
int cuGetErrorName(int error, const char **text) { *text = ""; return 0; }
int cuGetErrorString(int error, const char **text) { *text = ""; return 0; }
int cuMemAlloc_v2(void **memory, size_t size) { *memory = malloc(size); return 0; }
int cuMemHostAlloc(void **memory, size_t size, unsigned flags) { *memory = malloc(size); return 0; }

int cuMemcpy2DAsync_v2(const CUDA_MEMCPY2D *copy, void *stream) {
    char *target = copy->dstMemoryType == CU_MEMORYTYPE_HOST ? copy->dstHost : (char *)copy->dstDevice;
    for (size_t row = 0; row < copy->Height; row++)
        memcpy(target + row * copy->dstPitch, (char *)copy->srcDevice + row * copy->srcPitch, copy->WidthInBytes);
    return 0;
}

int cuvidGetDecoderCaps(CUVIDDECODECAPS *can) {
    can->bIsSupported = can->nOutputFormatMask = 1;
    can->nMaxWidth = can->nMaxHeight = can->nMaxMBCount = 8192;
    return 0;
}

int cuvidCreateDecoder(Decoder **decoder, CUVIDDECODECREATEINFO *asked) {
    int pitch = (asked->ulTargetWidth + 255) / 256 * 256, height = asked->ulTargetHeight;
    *decoder = malloc(sizeof(Decoder));
    **decoder = (Decoder){pitch, height, calloc(asked->ulNumDecodeSurfaces, pitch * height * 2)};
    return 0;
}

int cuvidDecodePicture(Decoder *decoder, CUVIDPICPARAMS *picture) {
    char *target = surface(decoder, picture->CurrPicIdx);
    return draw(picture->pBitstreamData, picture->nBitstreamDataLen, target, decoder->pitch, decoder->height);
}

int cuvidMapVideoFrame64(Decoder *decoder, int index, char **memory, unsigned *pitch, void *options) {
    *memory = surface(decoder, index);
    *pitch = decoder->pitch;
    return 0;
}
