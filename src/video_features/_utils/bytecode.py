"""Reads the bytecode of a user's functions."""

import dis
import inspect
from collections.abc import Iterator
from functools import cached_property, lru_cache
from types import CodeType

ANNOTATE_FUNCTION = "__annotate__"  # the name of the function into which Python compiles annotations


def iter_instructions(code: CodeType, *, annotations: bool = True) -> Iterator[dis.Instruction]:
    """Yield the instructions of a function, and of the functions and comprehensions within it."""
    yield from disassemble(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType) and (annotations or constant.co_name != ANNOTATE_FUNCTION):
            yield from iter_instructions(constant, annotations=annotations)


def iter_method_code(cls: type) -> Iterator[CodeType]:
    """Yield the code of a class's methods and properties, including the inherited ones."""
    for base in cls.__mro__:
        for member in vars(base).values():
            if isinstance(member, property):
                member = member.fget
            elif isinstance(member, cached_property):
                member = member.func
            elif isinstance(member, classmethod | staticmethod):
                member = member.__func__
            if inspect.isfunction(member) and member.__code__.co_name != ANNOTATE_FUNCTION:
                yield getattr(inspect.unwrap(member), "__code__", member.__code__)


def reads_name(code: CodeType, name: str) -> bool:
    """Return whether code reads an attribute or a variable, or has its name as a string, as for `getattr`."""
    return any(step.opname.startswith("LOAD") and step.argval == name for step in iter_instructions(code))


@lru_cache(maxsize=256)  # a run hashes its model several times
def disassemble(code: CodeType) -> tuple[dis.Instruction, ...]:
    return tuple(dis.get_instructions(code))
