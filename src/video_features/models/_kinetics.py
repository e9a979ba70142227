"""Class names of Kinetics-400 and Kinetics-710."""

from ..weights import Weights, disk_cached
from ..weights.resolve import fetch_command, resolve_weights

# The union of Kinetics-400, 600 and 700, in the order of the models' logits. No library ships these names.
KINETICS_710_LABELS = Weights(
    url="https://github.com/OpenGVLab/VideoMAEv2/raw/29eab1e8a588d1b3ec0cdec7b03a86cca491b74b/misc/label_map_k710.txt",
    git_blob="113bf5fd1486b41a3a3326f1e7caa78b45342714",
    content="labels",
)


@disk_cached("torchvision")
def get_kinetics_400_labels() -> list[str]:
    """Return the class names from torchvision's metadata."""
    from torchvision.models.video import R3D_18_Weights

    return list(R3D_18_Weights.KINETICS400_V1.meta["categories"])


def get_kinetics_710_labels(feature: str, model_name: str) -> list[str]:
    """Return the class names, downloading them if needed.

    The arguments are used only if the download fails: the error suggests a `weights fetch` command for this model.
    """
    command = fetch_command(feature, model_name)
    file = resolve_weights(KINETICS_710_LABELS, model="Kinetics-710", setting=None, command=command)
    return file.path.read_text(encoding="utf-8").splitlines()
