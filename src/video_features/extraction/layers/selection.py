"""`OutputSelection`: the settings `pool`, `layer`, `layers`, `modules` and `token_grid`, and the shapes they give."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple

from ...errors import SettingsError, pluralize
from ...messages import Hint, Message, Setting, either, to_message
from ...settings.shared import Group, get_shared, list_settings

# The other arrays and columns that the output formats store beside the features.
RESERVED_KEYS = (
    *("fps", "timestamps_ms", "end_timestamps_ms", "start_seconds", "end_seconds", "padded_frames", "texts", "shots"),
    *("video", "feature", "model", "index", "fingerprint", "source", "values"),
)


@dataclass(frozen=True, kw_only=True)
class ModelStructure:
    """What a family declares about its model, in addition to what tracing a forward pass can find.

    Attributes:
        feature_maps: The name of the submodule whose output is pooled if only `pool` is given. Use a dict from array
            name to submodule for several feature maps, or `{}` for a model without any. By default, the tensor that
            enters the model's final pooling is used, with a warning.
        published_name: Maps the name of a submodule to its name in the authors' code. `modules` accepts both.
        selects_layers: Whether the family's model implements `pool` and `layers` itself, so that only `modules` needs
            tracing.
    """

    feature_maps: str | Mapping[str, str] | None = None
    published_name: Callable[[str], str] = str
    selects_layers: bool = False


class Tap(NamedTuple):
    """Where to capture a tensor in a forward pass: a submodule's output or input, or a function's argument."""

    kind: Literal["output", "input", "function"]
    name: str  # the function's name, or the submodule's path in the stream's model
    call: int = 1  # for a function, the number of the call within the pass, counted from 1


@dataclass(frozen=True)
class TokenLayout:
    """Says where a tensor has its batch, channels, patches and class tokens. Token indices refer to one input.

    All fields can be saved as JSON.

    Attributes:
        grid: The shape of the patch grid: (h, w), (T, h, w), (n,), or empty for a single vector.
        width: The number of channels.
        fold: Entries on the batch axis per input, such as the frames of a clip that are encoded separately.
        start: The index of the first patch, if the patches are in the order of the grid.
        order: The index of each patch, if the patches are not in the order of the grid.
        class_tokens: The indices of the tokens that come from a class token parameter. Each frame may have its own.
        other_tokens: The indices of the remaining tokens that are not patches, such as registers and padding.
        unknown: What tracing failed to identify, or None. After a failure, `grid` has the tensor's own axes.
    """

    grid: Sequence[int]
    width: int
    batch_axis: int = 0
    fold: int = 1
    channel_axis: int = -1
    start: int = 0
    order: Sequence[int] | None = None
    class_tokens: Sequence[int] = ()
    other_tokens: Sequence[int] = ()
    unknown: Literal["positions", "channels"] | None = None

    @property
    def class_indices(self) -> Sequence[int]:
        """The class tokens, or else the first token of each frame if that token is not a patch."""
        if self.class_tokens or 0 not in self.other_tokens:
            return self.class_tokens
        if self.batch_axis:  # (tokens, frames, D)
            return range(self.fold)
        return self.other_tokens[:: max(1, len(self.other_tokens) // self.fold)]


@dataclass(frozen=True)
class GuessedMap:
    """The tensor that tracing guessed to be the last feature map, described for a warning. The fields are JSON values.

    Attributes:
        place: Where the tensor is read, such as "the output of layer4".
        shape: The tensor's shape for a batch of one input.
        module: The value of `modules` that selects the same tensor. None if no submodule returns the tensor.
        other_modules: The submodules whose feature maps also contribute to the outputs, as in a two-stream model.
        candidates: The names of the main submodules, joined by commas.
        is_ambiguous: Whether there are several maps, or the tensor may be an intermediate result of the pooling.
    """

    place: str
    shape: Sequence[int]
    module: str | None
    other_modules: Sequence[str]
    candidates: str
    is_ambiguous: bool

    def describe(self, model_name: str, input_shape: Sequence[int]) -> Message:
        """Return a warning that the feature map to pool was guessed, with hints on how to confirm or change it."""
        reason = "has no obvious final feature map" if self.is_ambiguous else "declares no feature map"
        cause = Message(
            "{} {}, so {pool} takes {}, which has the shape {} for the input {}",
            model_name,
            reason,
            self.place,
            tuple(self.shape),
            (1, *input_shape),
        )
        hints = []
        if self.module is None:  # no submodule returns the guessed tensor
            hints.append(
                Hint("to confirm this, pass the tensor through an nn.Identity, and name that module in {modules}")
            )
        else:
            hints.append(Hint("{modules} confirms this", modules=self.module))
            if self.other_modules:
                hints.append(Hint("{modules} also saves the other maps", modules=[self.module, *self.other_modules]))
        if self.candidates:
            hints.append(Hint("for another tensor, give {modules} with some of {}", self.candidates))
        return to_message(cause, hints=hints)


@dataclass(frozen=True)
class TracedOutputs:
    """The name, the place and the layout of each selected tensor, for inputs of one size."""

    input_size: list[list[int]]
    names: list[str]
    taps: list[Tap]
    layouts: list[TokenLayout]
    guess: GuessedMap | None  # None if the settings, the family or the model's library name the tensors

    @classmethod
    def from_json(cls, values: dict[str, Any]) -> TracedOutputs:
        taps = [Tap(*tap) for tap in values["taps"]]
        layouts = [TokenLayout(**layout) for layout in values["layouts"]]
        guess = None if values["guess"] is None else GuessedMap(**values["guess"])
        return cls(values["input_size"], values["names"], taps, layouts, guess)


@dataclass(frozen=True, kw_only=True)
class OutputSelection:
    """Which output of a model to save, and how to pool it. `OutputSettings` documents the fields.

    Raises SettingsError for a combination of fields that is invalid for every model.
    """

    pool: str | None = None
    layer: int | None = None
    layers: Sequence[int] | Literal["all"] | None = None
    modules: Sequence[str] | None = None
    token_grid: int | None = None

    @classmethod
    def from_settings(cls, settings: Any) -> OutputSelection:
        return cls(**{name: get_shared(settings, name) for name in list_settings(Group.LAYERS)})

    def __post_init__(self) -> None:
        sources = [Setting(name) for name in ("layer", "layers", "modules") if getattr(self, name) is not None]
        if len(sources) > 1:
            raise SettingsError(Message("{} and {} are mutually exclusive", *sources[:2]), hints=["give one of them"])
        if self.token_grid is not None and self.pool != "tokens":
            raise SettingsError(Message("{token_grid} averages a grid of tokens, so it needs {pool}", pool="tokens"))
        if self.modules and self.pool == "embedding":
            cause = Message("{pool} is the output of the whole model, not of {modules}", pool=self.pool)
            raise SettingsError(cause, hints=["give one of them"])
        items = self.modules or self.layers or ()
        if items != "all" and len(set(items)) < len(items):
            raise SettingsError(Message("{} has duplicates", self.setting), hints=["give each once"])

    @property
    def is_default(self) -> bool:
        return self == OutputSelection()

    @property
    def has_layers(self) -> bool:
        return self.layer is not None or self.layers is not None

    @property
    def setting(self) -> Setting:
        """The setting to mention in messages: `modules`, `layers` or `layer` if one is set, or else `pool`."""
        for name in ("modules", "layers", "layer"):
            if getattr(self, name) is not None:
                return Setting(name, getattr(self, name))
        return Setting("pool", self.pool)

    def saves_by_name(self, num_tensors: int) -> bool:
        """Return whether each tensor gets an array of its own: see `Stream.parts`."""
        return bool(self.modules) or (num_tensors > 1 and not self.has_layers)

    def for_time_steps(self, name: str) -> OutputSelection:
        """Adapt the selection to a model that returns several time steps per input, by pooling each step separately."""
        pools_each_step = self.pool in ("mean", "step") and (self.has_layers or self.modules)
        if self.pool is not None and not pools_each_step:
            cause = Message("{pool}: {} already returns one vector per time step", name, pool=self.pool)
            raise SettingsError(cause, hints=[Hint("leave {pool} out"), Hint("{every} averages them", every="1s")])
        return replace(self, pool="step")

    def resolve_layers(self, depth: int, *, first: int = 1) -> list[int]:
        """Return the numbers of the selected layers, for a model whose layers are numbered `first` to `depth`."""
        if self.layers == "all":
            numbers = list(range(1, depth + 1))
        elif self.layer is not None:
            numbers = [self.layer]
        else:
            numbers = [int(number) for number in self.layers or ()]
        if not numbers or min(numbers) < first or max(numbers) > depth:
            hint = f"give {first} to {depth}" if depth else Hint("select submodules with {modules}")
            raise SettingsError(Message("{}: the model has {}", self.setting, pluralize(depth, "layer")), hints=[hint])
        return numbers

    def get_shape(self, layers: Sequence[TokenLayout], name: str) -> tuple[int, ...]:
        """Return the shape of one time step, given the selected layers of the model or submodule `name`."""
        shape, *others = dict.fromkeys(self._get_pooled_shape(layer, name) for layer in layers)
        if others:
            cause = Message(
                "{}: the shapes {} and {} of {} do not fit in one array", self.setting, shape, others[0], name
            )
            hints = either(Hint("save each under its name with {modules}"), Hint("select one {layer}"))
            raise SettingsError(cause, hints=[hints])
        return shape if self.layers is None else (len(layers), *shape)

    def describe_doubt(self, layers: Sequence[TokenLayout], name: str) -> Message | None:
        """Return a warning if pooling may be wrong because the class token or the tokens' positions are unknown."""
        keep_tokens_hint = Hint("{pool} saves all tokens, in the model's order", pool="tokens")
        for tokens in layers:
            if self.pool == "cls":
                if tokens.grid and not tokens.class_tokens:  # `grid` is empty if the output is a single vector
                    cause = Message(
                        "{} declares no class token, so its first token is saved, which may be a register", name
                    )
                    return to_message(cause, hints=[Hint("{pool} averages the patches", pool="mean")])
            elif tokens.unknown and self.pool == "tokens":  # `unknown` is "positions" or "channels"
                return Message(
                    "the {} in the output of {} are unknown, so it keeps the model's order", tokens.unknown, name
                )
            elif tokens.unknown:
                cause = Message(
                    "the tokens of {} have no known positions, so their mean includes any class or padding tokens", name
                )
                return to_message(cause, hints=[keep_tokens_hint])
        return None

    def _get_pooled_shape(self, tokens: TokenLayout, name: str) -> tuple[int, ...]:
        """Return the shape of one tensor after pooling. Raises SettingsError if it cannot be pooled as selected.

        `tokens.grid` is the shape of the tensor's patch grid, such as (h, w), and `tokens.width` is its number of
        channels. `tokens.unknown` names what tracing could not identify. `pool="tokens"` keeps the patch grid, and
        `token_grid` reduces it to that many rows and columns.
        """
        needs_positions = self.token_grid is not None or self.pool == "step"
        lacks_positions = needs_positions and tokens.unknown is not None
        lacks_channels = self.pool != "tokens" and tokens.unknown == "channels"
        if lacks_positions or lacks_channels:
            raise SettingsError(
                f"the {tokens.unknown} in the output of {name} are unknown, so it cannot be pooled",
                hints=[Hint("{pool} without {token_grid} saves it in the model's order", pool="tokens")],
            )
        if self.pool == "cls" and tokens.grid and not tokens.class_indices:
            cause = Message("{pool}: {} has no class token", name, pool="cls")
            raise SettingsError(cause, hints=["give mean or tokens"])
        if self.pool != "tokens":
            return (tokens.width,)
        if self.token_grid is None:
            return (*tokens.grid, tokens.width)
        if len(tokens.grid) < 2:
            cause = Message("{token_grid}: the output of {} has no rows and columns", name)
            raise SettingsError(cause, hints=[Hint("leave {token_grid} out")])
        return (*tokens.grid[:-2], self.token_grid, self.token_grid, tokens.width)
