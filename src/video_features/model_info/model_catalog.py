"""A well-known model for each name that `extract` accepts: what `video-features models` prints.

Dimensions and sizes are hard-coded, because the libraries that could report them take seconds to import. A family
without such a library takes its dimension from here.
"""

from typing import Any, NamedTuple


class Entry(NamedTuple):
    """A row of the table: a feature with its default model (`clip`), or a shortcut for a model (`dinov2`).

    Attributes:
        model: Empty if the feature has no choice of models.
        dimension: The size or shape of the output for one time step, or a description if it has no fixed shape.
        megabytes: The approximate download size, if known.
        is_gated: Whether the download requires a Hugging Face login and an accepted license.
        suffix: What the table prints after the dimension.
    """

    name: str
    feature: str
    model: str
    dimension: int | tuple[int, ...] | str
    megabytes: int | None
    license: str
    is_gated: bool = False
    suffix: str = ""

    def describe_dimension(self) -> str:
        sizes = self.dimension if isinstance(self.dimension, tuple) else (self.dimension,)
        return " × ".join(map(str, sizes)) + self.suffix


TASKS = {
    "Frame embeddings, aligned with text (search, zero-shot labels)": (
        Entry("clip", "clip", "ViT-B/32", 512, 605, "mit"),
        Entry("siglip", "hf_image", "google/siglip-base-patch16-224", 768, 813, "apache-2.0"),
        Entry("siglip2", "hf_image", "google/siglip2-base-patch16-224", 768, 1500, "apache-2.0"),
    ),
    "Frame embeddings (similarity, classification, copy detection)": (
        Entry("dinov2", "hf_image", "facebook/dinov2-base", 768, 346, "apache-2.0"),
        Entry(
            "dinov3",
            "hf_image",
            "facebook/dinov3-vitb16-pretrain-lvd1689m",
            768,
            343,
            "dinov3-license",
            is_gated=True,
        ),
        Entry("resnet", "resnet", "resnet50", 2048, 103, "unknown"),
        Entry("resnet50.a1_in1k", "timm", "resnet50.a1_in1k", 2048, 102, "apache-2.0"),
        Entry("sscd", "sscd", "disc_mixup", 512, 99, "mit"),
    ),
    "Video embeddings (actions, motion)": (
        Entry("i3d", "i3d", "", 1024, 120, "apache-2.0", suffix=" per stream"),
        Entry("i3d_resnet50", "i3d_resnet50", "baseline", 2048, 110, "cc-by-nc-4.0"),
        Entry("r21d", "r21d", "r2plus1d_18_16_kinetics", 512, 126, "unknown"),
        Entry("s3d", "s3d", "", 1024, 33, "mit"),
        Entry("slowfast", "slowfast", "slowfast_r50", 2304, 277, "apache-2.0"),
        Entry("synchformer", "synchformer", "", (8, 768), 950, "cc-by-nc-4.0"),
        Entry("torchvision_video", "torchvision_video", "r3d_18", 512, 134, "unknown"),
        Entry("videomae", "hf_video", "MCG-NJU/videomae-base", 768, 377, "cc-by-nc-4.0"),
        Entry("videomae_v2", "videomae_v2", "vit_giant_patch14_224", 1408, 2030, "apache-2.0"),
        Entry("vjepa2", "hf_video", "facebook/vjepa2-vitl-fpc64-256", 1024, 1300, "mit"),
        Entry("xclip", "hf_video", "microsoft/xclip-base-patch32", 512, 790, "mit"),
    ),
    "Audio embeddings": (
        Entry("ast", "hf_audio", "MIT/ast-finetuned-audioset-10-10-0.4593", 768, 346, "bsd-3-clause"),
        Entry("clap", "hf_audio", "laion/clap-htsat-unfused", 512, 615, "apache-2.0"),
        Entry("vggish", "vggish", "", 128, 289, "apache-2.0"),
    ),
    "Speech to text, with word times": (Entry("speech", "speech", "openai/whisper-small", 1, 967, "mit"),),
    "Speech embeddings": (
        Entry("hubert", "hf_audio", "facebook/hubert-base-ls960", 768, 378, "apache-2.0"),
        Entry("wav2vec2", "hf_audio", "facebook/wav2vec2-base", 768, 380, "apache-2.0"),
        Entry("wavlm", "hf_audio", "microsoft/wavlm-base", 768, 378, "unknown"),
        Entry("whisper", "hf_audio", "openai/whisper-base", 512, 290, "mit"),
    ),
    "Captions, and yes/no questions": (
        Entry("caption", "caption", "HuggingFaceTB/SmolVLM2-500M-Video-Instruct", "text", 2030, "apache-2.0"),
        Entry("ask", "ask", "HuggingFaceTB/SmolVLM2-500M-Video-Instruct", "1 per question", 2030, "apache-2.0"),
    ),
    "Joint audio-visual embeddings": (
        Entry("embeddinggemma", "embeddinggemma", "google/embeddinggemma-2", 768, 1490, "apache-2.0"),
        Entry("pe_av", "pe_av", "facebook/pe-av-base-16-frame", 1024, None, "apache-2.0"),
    ),
    "Optical flow": (
        Entry("pwc", "pwc", "", "2 × H × W", 38, "cc-by-nc-sa-4.0"),
        Entry("raft", "raft", "sintel", "2 × H × W", 21, "bsd-3-clause"),
    ),
    "Shot boundaries": (Entry("shots", "shots", "", 2, 31, "mit"),),
    "Motion, sharpness and other quality measures": (Entry("quality", "quality", "", 8, None, "no weights"),),
}
ENTRIES = [entry for entries in TASKS.values() for entry in entries]
WELL_KNOWN = {entry.name: entry for entry in ENTRIES if entry.name not in (entry.feature, entry.model)}


def get_dimension(feature: str) -> Any:
    """Return the `dimension` of a built-in feature's default model."""
    return next(entry.dimension for entry in ENTRIES if entry.name == feature)


def find_short_name(feature: str, model: str | None) -> str | None:
    """Return the name that selects exactly this model, such as `siglip`, if it has one."""
    return next((name for name, entry in WELL_KNOWN.items() if (entry.feature, entry.model) == (feature, model)), None)


def has_short_names(feature: str) -> bool:
    """Return whether a feature runs several architectures that users know by their own names, such as `siglip`."""
    return any(entry.feature == feature for entry in WELL_KNOWN.values())
