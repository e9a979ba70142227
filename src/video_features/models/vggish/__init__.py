"""VGGish: an audio model trained on YouTube-8M, one embedding per 0.96 s.

Model, spectrogram and quantization follow AudioSet's release (https://github.com/tensorflow/models,
research/audioset/vggish). The weights were converted by https://github.com/harritaylor/torchvggish (release v0.1). As
in the reference tool, v-iashin/video_features at a2f61b7a4cf0, samples are reduced to 16 bits, and channels are
averaged before resampling.

    vggish   float32 (N, 128): the output of the last layer, after its ReLU; with `post_process`, the output before
             the ReLU, whitened and quantized to integers 0 … 255, the 8-bit format of AudioSet's published features

With `before_relu`, the last ReLU is left out, as for FAD: see the recipe `fad-vggish`.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError
from ...extraction import AudioWindow, ModelCard, Paper, Stream, Training, Window
from ...extraction.layers.selection import OutputSelection
from ...media.timeline.frame_rates import as_fraction
from ...messages import Message
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...settings import AudioSettings, Bounds, setting
from ...settings.player_defaults import AUTO
from ...settings.shared import Group
from ...settings.validation import Switch
from ...weights import Weights, select_weights, sha256_prefix_from_url
from ..base import AudioModel

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

PAPER = Paper(
    key="hershey2017cnn",
    title="CNN Architectures for Large-Scale Audio Classification",
    authors="Hershey, Shawn and Chaudhuri, Sourish and Ellis, Daniel P. W. and Gemmeke, Jort F. and Jansen, Aren and "
    "Moore, R. Channing and Plakal, Manoj and Platt, Devin and Saurous, Rif A. and Seybold, Bryan and "
    "Slaney, Malcolm and Weiss, Ron J. and Wilson, Kevin",
    venue="IEEE International Conference on Acoustics, Speech and Signal Processing (ICASSP)",
    year=2017,
    url="https://arxiv.org/abs/1609.09430",
)
CARD = ModelCard(
    embedding="0.96 s of audio: the output of the last layer, after its ReLU.",
    papers=(PAPER,),
    training=(
        Training(
            range="log-mel spectrogram of samples from −1 to 1",
            rate="16 kHz",
            source="[`vggish_input.py`](https://github.com/tensorflow/models/blob/245f66dd6304/research/audioset/"
            "vggish/vggish_input.py)",
        ),
    ),
)
RELEASE = "https://github.com/harritaylor/torchvggish/releases/download/v0.1/"
URLS = {"vggish": f"{RELEASE}vggish-10086976.pth", "pca": f"{RELEASE}vggish_pca_params-970ea276.pth"}

SAMPLE_RATE_HZ = 16_000
STFT_WINDOW = Window(size=400, step=160)  # samples: 25 ms, every 10 ms
FRAMES_PER_WINDOW = 96  # 0.96 s; the first linear layer has a fixed input size
FFT_SIZE = 512
BANDS, LOWEST_HZ, HIGHEST_HZ = 64, 125, 7500
LOG_OFFSET = 0.01


@dataclass(frozen=True, kw_only=True)
class VGGishSettings(AudioSettings):
    weights: dict[str, Path] | None = setting(  # type: ignore[assignment]  # two files with post_process
        None,
        Message(
            "Checkpoint to use instead of the published one, in the same format. Use {weights.pca} to replace the PCA "
            "parameters that {post_process} applies."
        ),
        metavar="FILE",
        parts=("vggish", "pca"),
        main_part="vggish",
    )
    hop_seconds: float = setting(
        0.96,
        "Seconds between the starts of consecutive windows. A window covers 0.96 s, so smaller values make the "
        "windows overlap.",
        metavar="SECONDS",
        bounds=Bounds(0.01, 24 * 3600, "from the hop of the spectrogram, 0.01 s, to one day"),
    )
    before_relu: Switch = setting(
        AUTO,
        Message(
            "Take the activations before the last ReLU, as FAD requires.  [default: only with {post_process}, whose "
            "PCA was fitted to them]"
        ),
    )
    post_process: bool = setting(
        False, "Whiten and quantize the embeddings to 0 … 255, like AudioSet's published features."
    )
    tail: Literal["drop", "pad"] = setting(
        "drop",
        "Audio after the last full window: drop it, or pad it with silence. If you choose pad, an extra output array, "
        "padded_frames, counts the padded spectrogram frames in each window.",
        group=Group.CLIPS,
    )


class VGGish(AudioModel):
    name = "vggish"
    model_facts = ModelFacts(
        shares_gpu=True,
        cpu_batch_size=8,  # its dense layers have 270 MB
        convolves_in_tf32=True,
    )
    card = CARD
    dimension = get_dimension("vggish")
    weights: ClassVar = {
        name: Weights(
            url=url,
            sha256=sha256_prefix_from_url(url),
            license="apache-2.0",  # of the authors' release, https://github.com/tensorflow/models
            paper=PAPER.url,
            trained_on="a preliminary version of YouTube-8M",
        )
        for name, url in URLS.items()
    }
    selects_model = False
    settings: VGGishSettings
    Settings = VGGishSettings

    def __init__(self, settings: VGGishSettings, *, predict: bool = False) -> None:
        if settings.before_relu == AUTO:
            settings = replace(settings, before_relu=settings.post_process)
        super().__init__(settings, predict=predict)

    def select_checkpoint(self, part: str = "vggish") -> Weights:
        return select_weights((self.settings.weights or {}).get(part), self.published_weights(part))

    def get_transform(self) -> Callable[[Any], Any]:
        return log_mel

    def get_audio_window(self) -> AudioWindow:
        hop = as_fraction(self.settings.hop_seconds)
        return AudioWindow(SAMPLE_RATE_HZ, STFT_WINDOW, FRAMES_PER_WINDOW, hop, self.settings.tail, in_16_bits=True)

    def get_streams(self) -> list[Stream]:
        """Return the stream of the embeddings or, with `post_process`, a stream that applies the PCA to them."""
        (embeddings,) = super().get_streams()
        if not self.settings.post_process:
            if "pca" in (self.settings.weights or {}):
                log.warning(Message("vggish does not use {weights.pca} without {post_process}"))
            return [embeddings]
        selection = OutputSelection.from_settings(self.settings)
        if not selection.is_default:
            raise SettingsError(Message("{post_process} is for the final embedding, not for {}", selection.setting))
        quantized = Stream(
            key="vggish",
            model="vggish pca",
            weights=self.select_checkpoint("pca"),
            weights_setting="weights.pca",
            build_model=self.build_pca,
            embedding_shape=embeddings.embedding_shape,
            preprocess=lambda embedding: embedding,
            over=embeddings.changed(key="embeddings"),  # the stream whose outputs are this stream's inputs
        )
        return [quantized]

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_vggish import load

        return load(checkpoint, before_relu=bool(self.settings.before_relu))

    def build_pca(self, checkpoint: Path) -> nn.Module:
        from .modeling_vggish import load_pca

        return load_pca(checkpoint)


def log_mel(samples: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Compute the log-mel spectrogram of 16 kHz mono audio: 25 ms windows every 10 ms, 64 bands.

    float32 (15600,) at 16 kHz in −1 … 1 → float32 (1, 96, 64): 96 frames of 64 mel bands
    """
    frames = np.lib.stride_tricks.sliding_window_view(samples, STFT_WINDOW.size)[:: STFT_WINDOW.step]  # (96, 400)
    magnitudes = np.abs(np.fft.rfft(frames * periodic_hann(), FFT_SIZE))  # float64 (96, 257)
    frequencies, weights, starts = sparse_mel_filters()
    # Not a matrix product: NumPy's BLAS has its own thread pool, which busy-waits and competes with all other threads.
    # The filter bank is sparse anyway.
    bands = np.add.reduceat(magnitudes[:, frequencies] * weights, starts, axis=1)  # (96, 64)
    return np.log(bands + LOG_OFFSET).astype(np.float32)[None]


@cache
def sparse_mel_filters() -> tuple[npt.NDArray[np.intp], npt.NDArray[np.float64], npt.NDArray[np.intp]]:
    """Return the nonzero entries of `mel_filter_bank` by band: frequency bins, weights, and where each band starts."""
    bands = mel_filter_bank().T
    band, frequencies = bands.nonzero()
    return frequencies, bands[band, frequencies], np.searchsorted(band, np.arange(BANDS))


@cache
def periodic_hann() -> npt.NDArray[np.float64]:
    """Return the periodic Hann window, float64 (400,). Unlike `np.hanning`, it does not end with a zero."""
    return 0.5 - 0.5 * np.cos(2 * np.pi * np.arange(STFT_WINDOW.size) / STFT_WINDOW.size)


@cache
def mel_filter_bank() -> npt.NDArray[np.float64]:
    """Return the mel filter bank, float64 (257, 64): frequencies × bands. Filters are triangular on the mel scale."""
    frequencies = hz_to_mel(np.linspace(0, SAMPLE_RATE_HZ / 2, FFT_SIZE // 2 + 1))[:, None]
    edges = np.linspace(hz_to_mel(LOWEST_HZ), hz_to_mel(HIGHEST_HZ), BANDS + 2)
    low, center, high = edges[:-2], edges[1:-1], edges[2:]
    return np.maximum(0, np.minimum((frequencies - low) / (center - low), (high - frequencies) / (high - center)))


def hz_to_mel(hertz: npt.ArrayLike) -> npt.NDArray[np.float64]:
    """Convert Hz to mel, with HTK's formula."""
    return 1127 * np.log1p(np.asarray(hertz) / 700)
