"""Facts about the built-in families, for the code that cannot import a family.

Reading saved outputs or resolving a name must not import a model's libraries, so these facts are data. A fact that
only a run needs is in the family's own `model_facts`.
"""

from dataclasses import dataclass

from ..messages import Message


@dataclass(frozen=True, kw_only=True)
class FeatureTraits:
    """What sets a family apart from one that computes embeddings with a fixed list of models.

    A family with `finds_shots`, `finds_words` or `measures_quality` saves one array, which has the family's name.

    Attributes:
        finds_shots: Each time step is a shot.
        finds_words: Each time step is a spoken word.
        measures_quality: The array's columns are the quality measures.
        prompts_chat_model: The outputs are a chat model's texts or answers. A user's model may have the family's name.
        writes_captions: Each time step has a chat model's text, and a measure that flags it as cut off.
        has_normalized_models: Some of its models return embeddings of unit length without `normalize`.
        encodes_hub_models: `model_name` is an encoder's repository on the Hugging Face Hub, or its folder.
        library_config: The config file of a folder that the family's library has saved, such as timm or open_clip.
        extra_clip_frames: How many frames a clip needs in addition to `stack_size`.
        fixed_size_reason: Why a visual family has no `resize` and `crop_size`.
    """

    finds_shots: bool = False
    finds_words: bool = False
    measures_quality: bool = False
    prompts_chat_model: bool = False
    writes_captions: bool = False
    has_normalized_models: bool = False
    encodes_hub_models: bool = False
    library_config: str = ""
    extra_clip_frames: int = 0
    fixed_size_reason: str = ""

    @property
    def is_measurement(self) -> bool:
        """Whether the family's array holds measurements instead of embeddings."""
        return self.finds_shots or self.finds_words or self.measures_quality

    @property
    def may_need_no_runtime(self) -> bool:
        """Whether the family has no model, or may ask a server."""
        return self.measures_quality or self.prompts_chat_model

    @property
    def finds_segments(self) -> bool:
        """Whether other features can take their segments from the family."""
        return self.finds_shots or self.finds_words


_FLOW = FeatureTraits(fixed_size_reason=Message("it computes the flow of whole frames, whose size {side_size} sets"))
TRAITS = {
    "ask": FeatureTraits(prompts_chat_model=True),
    "caption": FeatureTraits(prompts_chat_model=True, writes_captions=True),
    "clip": FeatureTraits(library_config="open_clip_config.json"),
    "hf_audio": FeatureTraits(encodes_hub_models=True, has_normalized_models=True),
    "hf_image": FeatureTraits(encodes_hub_models=True),
    "hf_video": FeatureTraits(encodes_hub_models=True, has_normalized_models=True),
    "i3d": FeatureTraits(extra_clip_frames=1),  # for the flow of the last frame
    "pe_av": FeatureTraits(encodes_hub_models=True),
    "embeddinggemma": FeatureTraits(
        encodes_hub_models=True,
        has_normalized_models=True,
        fixed_size_reason=Message("it takes whole frames, at the size that fills {image_tokens}"),
    ),
    "pwc": _FLOW,
    "quality": FeatureTraits(measures_quality=True, fixed_size_reason="it measures whole frames"),
    "raft": _FLOW,
    "shots": FeatureTraits(finds_shots=True, fixed_size_reason="its model takes whole frames of 48x27 pixels"),
    "speech": FeatureTraits(finds_words=True),
    "sscd": FeatureTraits(has_normalized_models=True),
    "timm": FeatureTraits(library_config="config.json"),
}
_USUAL = FeatureTraits()


def get_traits(feature: object) -> FeatureTraits:
    """Return the traits of a feature, given its name. A user's own model has the usual ones."""
    return TRAITS.get(feature, _USUAL) if isinstance(feature, str) else _USUAL
