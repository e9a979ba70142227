"""Adds released keywords and attributes to classes and functions, and adapts module-style plug-ins.

`--help` imports this module, so it imports nothing of the package: each adapter gets the module to adapt.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from inspect import Parameter
from types import ModuleType
from typing import Any

Initializer = Callable[[Any, Callable[..., None], dict[str, Any]], None]


def rename_keywords(keywords: Mapping[str, Any], renamed: Mapping[str, str]) -> dict[str, Any]:
    """Replace released keywords. They take precedence, as `dataclasses.replace` also passes every current one."""
    current = {name: value for name, value in keywords.items() if name not in renamed}
    for old, new in renamed.items():
        if keywords.get(old) is not None:
            current[new] = keywords[old]
    return current


def add_attribute_aliases(cls: type, renamed: Mapping[str, str]) -> None:
    """Let each released attribute read and write its current one."""
    for old, new in renamed.items():
        setattr(cls, old, _forward_attribute(new))


def _forward_attribute(name: str) -> property:
    return property(lambda self: getattr(self, name), lambda self, value: setattr(self, name, value))


def add_method_aliases(cls: Any, renamed: Mapping[str, str]) -> None:
    """Let callers and subclasses use the released names of methods: whichever name a class defines serves as both."""
    inherited_hook = vars(cls).get("__init_subclass__")

    def link(owner: type) -> None:
        for old, new in renamed.items():
            if new in vars(owner):
                setattr(owner, old, vars(owner)[new])
            elif old in vars(owner):
                setattr(owner, new, vars(owner)[old])

    def link_subclass(owner: Any, /, **keywords: Any) -> None:
        if inherited_hook is None:
            super(cls, owner).__init_subclass__(**keywords)
        else:
            inherited_hook.__func__(owner, **keywords)
        link(owner)

    link(cls)
    cls.__init_subclass__ = classmethod(link_subclass)


def adapt_class(
    cls: Any,
    renamed: Mapping[str, str],
    defaults: Mapping[str, Any] | None = None,
    initialize: Initializer | None = None,
) -> None:
    """Let a dataclass and its subclasses take, read and unpickle fields under their released names.

    Args:
        renamed: {released name: current name}.
        defaults: The released defaults of keywords that were removed, or had another one, for the signature.
        initialize: Gets the instance, its constructor and the renamed keywords, if more has to be adapted.
    """

    def wrap_constructor(owner: Any) -> None:
        original = owner.__init__

        @functools.wraps(original)
        def construct(self: Any, *arguments: Any, **keywords: Any) -> None:
            bound, keywords = functools.partial(original, self, *arguments), rename_keywords(keywords, renamed)
            if initialize is None:
                bound(**keywords)
            else:
                initialize(self, bound, keywords)

        vars(construct)["is_adapted"] = True
        owner.__init__ = construct

    def create(owner: Any, *arguments: Any, **keywords: Any) -> Any:
        # `@dataclass` gives a subclass its own constructor after `__init_subclass__`, so it can only be wrapped here.
        is_generated = "__dataclass_fields__" in vars(owner)
        if is_generated and not hasattr(owner.__init__, "is_adapted"):
            wrap_constructor(owner)
        return object.__new__(owner)

    def restore(self: object, state: Mapping[str, Any]) -> None:
        vars(self).update(rename_keywords(state, renamed))

    wrap_constructor(cls)
    cls.__new__ = staticmethod(create)
    cls.__signature__ = _ConstructorSignature(renamed, defaults or {})
    cls.__setstate__ = restore
    add_attribute_aliases(cls, renamed)


class _ConstructorSignature:
    """The `__signature__` of a class and of each of its subclasses."""

    def __init__(self, renamed: Mapping[str, str], defaults: Mapping[str, Any]) -> None:
        self._renamed, self._defaults = renamed, defaults

    def __get__(self, instance: object, owner: Any) -> inspect.Signature:
        signature = inspect.signature(functools.partial(owner.__init__, None))
        return extend_signature(signature, self._renamed, self._defaults)


class _SignatureWithAliases(inspect.Signature):
    """Binds the released names too, but is printed without them, so that `help()` agrees with the docstring."""

    current: inspect.Signature | None = None  # None in the result of `replace`

    def __str__(self) -> str:
        return super().__str__() if self.current is None else str(self.current)

    def format(self, **options: Any) -> str:
        """Since Python 3.13, `help()` calls this."""
        signature: Any = super() if self.current is None else self.current
        return str(signature.format(**options))


def extend_signature(
    signature: inspect.Signature, renamed: Mapping[str, str], defaults: Mapping[str, Any]
) -> inspect.Signature:
    """Put each released name in the place of its current one, which follows as a keyword."""
    released = {new: old for old, new in renamed.items()}
    parameters, keywords = {}, {}
    for name, parameter in signature.parameters.items():
        if name in released:
            default = None if parameter.default is Parameter.empty else parameter.default
            keywords[name] = parameter.replace(kind=Parameter.KEYWORD_ONLY, default=default)
            is_keyword = parameter.kind is Parameter.KEYWORD_ONLY
            parameter = (keywords[name] if is_keyword else parameter).replace(name=released[name])
        parameters[parameter.name] = parameter
    keywords |= {name: Parameter(name, Parameter.KEYWORD_ONLY, default=value) for name, value in defaults.items()}
    ordered = sorted((parameters | keywords).values(), key=lambda parameter: parameter.kind)
    extended = _SignatureWithAliases(ordered, return_annotation=signature.return_annotation)
    extended.current = signature
    return extended


def adapt_function(function: Callable[..., Any], renamed: Mapping[str, str]) -> Callable[..., Any]:
    @functools.wraps(function)
    def adapted(*arguments: Any, **keywords: Any) -> Any:
        for old, new in renamed.items():
            if old in keywords and new in keywords:
                raise TypeError(f"{function.__name__}() got both {new} and {old}, its former name")
        return function(*arguments, **rename_keywords(keywords, renamed))

    vars(adapted)["__signature__"] = extend_signature(inspect.signature(function), renamed, {})
    adapted.__module__ = function.__module__.rpartition(".")[0]  # the package that exports it, where pickle looks
    return adapted


def adapt_weights(weights: Any) -> None:
    weights.load_state_dict_strict = adapt_function(weights.load_state_dict_strict, {"network": "model"})
    adapt_class(weights.ModelVariants, {"networks": "models"})
    adapt_class(weights.Weights, {"licence": "license"}, {"licence": "unknown"})
    weights.Weights.licence = property(lambda self: self.license or "unknown")


def adapt_source(source: Any) -> None:
    add_method_aliases(source.MediaSource, {"shown": "read_frame_times"})


def adapt_stills(stills: Any) -> None:
    add_method_aliases(stills.Stills, {"shown": "read_frame_times"})


def adapt_media_file(media_file: Any) -> None:
    add_method_aliases(media_file.MediaFile, {"shown": "read_frame_times"})


def adapt_windows(windows: Any) -> None:
    add_method_aliases(windows.AudioWindow, {"least": "min_samples"})


def adapt_video_processor(video_processor: Any) -> None:
    processor = video_processor.VideoProcessor
    processor.__init__ = adapt_function(processor.__init__, {"bookkeeping": "decider"})
    add_method_aliases(video_processor.WorkerConfig, {"work": "create_processor"})


def adapt_runtimes(base: Any) -> None:
    adapt_class(base.ModelSpec, {"build_network": "build_model"})


def adapt_settings(settings: Any) -> None:
    renamed = {"changes_network": "changes_model", "names_network": "names_model"}
    settings.setting = adapt_function(settings.setting, renamed)


def adapt_model_family(base: Any) -> None:
    build = base.ModelFamily.build.__func__

    @functools.wraps(build)
    def build_any(cls: Any, settings: Any, *, predict: bool) -> Any:
        _accept_predict(cls)
        return build(cls, settings, predict=predict)

    base.ModelFamily.build = classmethod(build_any)
    base.ModelFamily.predicts = False


def _accept_predict(family: Any) -> None:
    """Add `predict` to a constructor that lacks it. Released families had `predicts` set after their `__init__`."""
    initialize = family.__init__
    if "predict" in inspect.signature(initialize).parameters:
        return

    def initialize_and_set(self: Any, *arguments: Any, predict: bool = False, **keywords: Any) -> None:
        initialize(self, *arguments, **keywords)
        self.predicts = predict

    family.__init__ = initialize_and_set


class ModuleFamily:
    """A plug-in whose module defines `Settings`, `list_models`, `published_weights`, `build` and maybe `CARD`."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_module"), "CARD" if name == "card" else name)


def adapt_registry(registry: Any) -> None:
    find_class = registry.find_family

    def find_family(module: ModuleType, name: str) -> Any:
        try:
            return find_class(module, name)
        except registry.SettingsError:
            if not hasattr(module, "build"):
                raise
        return ModuleFamily(module)

    registry.find_family = find_family
