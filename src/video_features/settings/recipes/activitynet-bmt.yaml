about: "ActivityNet Captions for BMT: I3D RGB and flow at 25 fps with stride 64, and VGGish."
feature: [i3d, vggish]
i3d:
  extraction_fps: 25
  stack_size: 64
  step_size: 64
  flow_type: pwc
  preprocessing: ffmpeg
  tail: cycle
  as_stored: true
  colours: bt601
vggish:
  as_stored: true
files:
  - path: "i3d_25fps_stack64step64_2stream_npy/{video}_rgb.npy"
    array: i3d.rgb
  - path: "i3d_25fps_stack64step64_2stream_npy/{video}_flow.npy"
    array: i3d.flow
  - path: "vggish_npy/{video}.npy"
    array: vggish
paper: https://arxiv.org/abs/2005.08271
source: >-
  https://github.com/v-iashin/video_features/blob/662ec51caf591e76724237f0454bdf7735a8dcb1/main.py, as
  https://github.com/v-iashin/BMT/blob/a84cb61fd96ce457a0c96f4aa2e6d2a58391b426/README.md calls it
compared: >-
  Against the features that BMT released for the first clip of its sample video, with trained weights: RGB matches to
  1e-6, and flow to 1.5%. In tests with 8-bit 4:2:0 videos, the frames equal the JPEG files of FFmpeg 5.1 on x86. VGGish
  was compared only with the published code, with synthetic weights: one audio file matches to 1e-2.
differs: >-
  For videos that are not 25 fps, the published code samples other frames, up to 0.1 seconds away, because it uses
  ffmpeg's -r option. At the 24.83 fps of BMT's sample, one frame differs in 6 of 14 clips. At 30 fps, the RGB embedding
  of one clip moved by 11%. Audio is resampled by another library.
