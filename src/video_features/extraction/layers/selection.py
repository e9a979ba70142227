"""`OutputSelection`: the settings `pool`, `layer`, `layers`, `modules` and `token_grid`, and the shapes they give."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from ...errors import SettingsError, pluralize
from ...messages import Hint, Message, Setting, either
from ...settings.shared import Group, is_shared, list_settings


@dataclass(frozen=True, kw_only=True)
class ModelStructure:
    """What a family declares about its model, where a traced forward pass does not reveal it.

    Attributes:
        feature_maps: The submodule whose output `pool` alone selects; or several, by the names of their arrays; or
            `{}` if there is none. By default, the last one that returns a grid of features.
        published_name: Maps the name of a submodule to its name in the authors' code. `modules` accepts both.
        space_first: Whether the tokens of a clip are ordered (h, w, T) instead of (T, h, w).
        selects_layers: Whether the family's own model returns the selection, unless that has `modules`.
        redeclared: The settings of `OutputSettings` that the family declares again, with the same meaning.
    """

    feature_maps: str | Mapping[str, str] | None = None
    published_name: Callable[[str], str] = str
    space_first: bool = False
    selects_layers: bool = False
    redeclared: tuple[str, ...] = ()


@dataclass(frozen=True)
class TokenShape:
    """The shape of a layer's output for one input. `grid` is (h, w), (T, h, w), (n,), or empty for a vector."""

    grid: Sequence[int]
    width: int
    has_class_token: bool = False


@dataclass(frozen=True, kw_only=True)
class OutputSelection:
    """See `OutputSettings`. Raises SettingsError for a combination that has no meaning with any model."""

    pool: str | None = None
    layer: int | None = None
    layers: Sequence[int] | Literal["all"] | None = None
    modules: Sequence[str] | None = None
    token_grid: int | None = None

    @classmethod
    def from_settings(cls, settings: Any, *, redeclared: Sequence[str] = ()) -> OutputSelection:
        """Ignore a plug-in's own settings of the same names. Those in `redeclared` keep the usual meaning."""
        names = [name for name in list_settings(Group.LAYERS) if name in redeclared or is_shared(settings, name)]
        return cls(**{name: getattr(settings, name) for name in names})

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
        """The setting that a message about the selection names."""
        for name in ("modules", "layers", "layer"):
            if getattr(self, name) is not None:
                return Setting(name, getattr(self, name))
        return Setting("pool", self.pool)

    def for_time_steps(self, name: str) -> OutputSelection:
        """Return the selection for a model with several time steps per input, of which each is pooled separately."""
        pools_each_step = self.pool in ("mean", "step") and (self.has_layers or self.modules)
        if self.pool is not None and not pools_each_step:
            cause = Message("{pool}: {} already returns one vector per time step", name, pool=self.pool)
            raise SettingsError(cause, hints=[Hint("leave {pool} out"), Hint("{every} averages them", every="1s")])
        return replace(self, pool="step")

    def resolve_layers(self, depth: int, *, first: int = 1) -> list[int]:
        """Return the numbers of the selected layers of a model that has `first` … `depth`."""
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

    def get_shape(self, layers: Sequence[TokenShape], name: str) -> tuple[int, ...]:
        """Return the shape of one time step, given the selected layers of the model or submodule `name`."""
        shape, *others = dict.fromkeys(self._get_pooled_shape(layer, name) for layer in layers)
        if others:
            cause = Message(
                "{}: the shapes {} and {} of {} do not fit in one array", self.setting, shape, others[0], name
            )
            hints = either(Hint("save each under its name with {modules}"), Hint("select one {layer}"))
            raise SettingsError(cause, hints=[hints])
        return shape if self.layers is None else (len(layers), *shape)

    def _get_pooled_shape(self, tokens: TokenShape, name: str) -> tuple[int, ...]:
        if self.pool == "cls" and tokens.grid and not tokens.has_class_token:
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


@dataclass(frozen=True)
class ModuleOutput:
    """Where a submodule is, and how to read its output as tokens. The fields are JSON values.

    Attributes:
        path: Its name in the module that the stream builds.
        batch_axis: The axis that grows with the batch.
        fold: Entries on that axis per input, such as the frames of a clip that are encoded separately.
        channels_first: Whether the channels precede the positions, as in the output of a convolution.
        grid: See `TokenShape`. For the traced input.
        prefix: If the grid is flattened to a sequence, the number of class and register tokens before it.
        space_first: See `ModelStructure`.
    """

    path: str
    batch_axis: int
    fold: int
    channels_first: bool
    width: int
    grid: Sequence[int]
    prefix: int | None = None
    space_first: bool = False

    @property
    def shape(self) -> TokenShape:
        return TokenShape(self.grid, self.width, has_class_token=bool(self.prefix))
