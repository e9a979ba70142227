"""Check whether saved embeddings match the published definition of FVD or FAD, and list the deviations."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any, Literal

from ...models import registry
from ...outputs.provenance import Provenance, get_recorded_settings
from ...settings.parsing import parse_settings
from ...settings.recipes.recipe import find_recipe


@dataclass(frozen=True)
class Standard:
    """A published metric, such as FVD, and how the user's embeddings deviate from the metric's definition."""

    metric: Literal["fvd", "fad"]
    variant: str  # distinguishes the published metrics of that name, such as "i3d-tfhub-16f"
    recipe: str  # the recipe that extracts the standard embeddings
    ddof: int  # covariances are divided by N − ddof
    description: str  # of the standard embeddings, as a noun phrase
    deviations: tuple[str, ...] = ()
    model_word: str = ""  # which the model's name must contain, if the feature has other kinds of model too
    is_always_normalized: bool = False  # whether the model's embeddings have unit length even without `normalize`

    @property
    def name(self) -> str:
        return f"{self.metric}-{self.variant}"


FVD_INPUT = "on the first {stack_size} frames of each video, resized to 224×224"
VIDEOMAE = f"the 1,408 features of VideoMAE V2-g, fine-tuned on Something-Something V2, {FVD_INPUT}"
VGGISH = "the 128 features of VGGish before its last ReLU, every {hop_seconds:g} s"
CLAP = "the LAION-CLAP ({model_name}) embeddings of 10 s of audio, every {hop_seconds:g} s"
# By feature. Variants and descriptions are formatted with the settings of the recipe.
STANDARDS = {
    "i3d": Standard("fvd", "i3d-tfhub-{stack_size}f", "fvd", 1, f"the 400 logits of TF-Hub's I3D {FVD_INPUT}"),
    "videomae_v2": Standard("fvd", "videomae-ssv2-{stack_size}f", "fvd-videomae", 0, VIDEOMAE),
    "vggish": Standard("fad", "vggish", "fad-vggish", 1, VGGISH),
    "hf_audio": Standard("fad", "clap-laion-audio", "fad-clap", 1, CLAP, model_word="clap", is_always_normalized=True),
}
IGNORED_SETTINGS = {
    *("video_stream", "audio_stream", "decoder"),  # select the input
    *("flow_type", "step_size", "pred_texts"),  # do not change the standard embeddings
    *("checkpoint", "configuration"),  # covered by comparing the weights
}


def match_standard(provenance: Provenance) -> Standard | None:
    """Return the published metric that uses this kind of embedding, with any deviations from its settings, or None."""
    feature = provenance.feature
    standard = STANDARDS.get(feature)
    if standard is None or standard.model_word not in provenance.model_name.lower():
        return None
    if provenance.settings.get("streams") == "flow":
        return None
    family = registry.find_family(import_module(f"video_features.models.{feature}"), feature)
    recipe_values = {
        name.removeprefix(f"{feature}."): value for name, value in find_recipe(standard.recipe).settings.items()
    }
    settings = parse_settings(family.Settings, recipe_values, owner=feature)
    deviations = list(_setting_deviations(provenance.settings, settings, standard))
    if not _has_published_weights(provenance, family, settings):
        deviations.append("the weights are not known to be the published ones")
    # Fill in the placeholders for settings in both texts.
    variant, description = (text.format_map(vars(settings)) for text in (standard.variant, standard.description))
    return replace(standard, variant=variant, description=description, deviations=tuple(deviations))


def _setting_deviations(recorded: dict[str, Any], settings: Any, standard: Standard) -> Iterator[str]:
    """Describe the recorded settings that differ from `settings`."""
    names = {*recorded, *get_recorded_settings(settings)} - IGNORED_SETTINGS
    if standard.is_always_normalized:
        names.discard("normalize")
    for name in sorted(names):
        default = getattr(type(settings), name, None)
        actual = recorded.get(name, default)  # a setting that another one disables is not recorded
        expected = getattr(settings, name, None)
        if actual != expected:
            yield f"{name} is {_format_value(actual)}, not {_format_value(expected)}"


def _format_value(value: Any) -> str:
    """Spell a value as in YAML."""
    if value is None:
        return "null"
    return str(value).lower() if isinstance(value, bool) else str(value)


def _has_published_weights(provenance: Provenance, family: Any, settings: Any) -> bool:
    """Return whether the features were computed with the published weights.

    If no hash is published, it is enough that the weights came from the published URL, because downloads are verified.
    """
    from ...models import i3d  # model families are imported on demand

    recorded = provenance.weights.values()
    if family is i3d.I3D:
        model = i3d.CHECKPOINTS[settings.checkpoint]
    else:
        model = getattr(settings, "model_name", None) or provenance.feature
    published = family.published_weights(model)
    if published.sha256:
        return any(weights.sha256.startswith(published.sha256) for weights in recorded)
    # I3D's TorchScript file is another conversion of the same published weights.
    return any(weights.source == published.source or weights.sha256 == i3d.TORCHSCRIPT_SHA256 for weights in recorded)
