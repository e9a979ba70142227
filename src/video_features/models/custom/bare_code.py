"""A user's source code or bytecode without its comments and annotations, for comparing two versions of a model."""

import ast
import dis
from bisect import bisect_left
from collections.abc import Sequence
from types import CodeType

from ..._utils.bytecode import ANNOTATE_FUNCTION, disassemble

ANNOTATE_ATTRIBUTE = 0x10  # the argument of SET_FUNCTION_ATTRIBUTE that attaches a function's annotations
HAS_DOCSTRING = 0x4000000  # `inspect.CO_HAS_DOCSTRING`. A docstring counts, because it may be a prompt


def to_bare_source(source: bytes) -> bytes:
    """Return Python source in a standard layout, without comments and annotations. Invalid source stays as it is."""
    try:
        return ast.unparse(_AnnotationRemover().visit(ast.parse(source))).encode()
    except SyntaxError, ValueError, RecursionError:
        return source


class _AnnotationRemover(ast.NodeTransformer):
    def __init__(self) -> None:
        self._may_be_dataclass = False

    def _visit_scope(self, node: ast.AST, *, may_be_dataclass: bool) -> ast.AST:
        outer = self._may_be_dataclass
        self._may_be_dataclass = may_be_dataclass
        self.generic_visit(node)
        self._may_be_dataclass = outer
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        if any(isinstance(item, ast.Attribute) and item.attr == "register" for item in node.decorator_list):
            return node  # `functools.singledispatch` chooses this function by its annotation
        node.returns = None
        return self._visit_scope(node, may_be_dataclass=False)

    def visit_arg(self, node: ast.arg) -> ast.AST:
        return ast.arg(node.arg)

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        return self._visit_scope(node, may_be_dataclass=bool(node.decorator_list))

    def visit_AnnAssign(self, node: ast.AnnAssign) -> ast.AST:
        if node.value is None or self._may_be_dataclass:  # the statement may declare a field, so only its type goes
            return ast.AnnAssign(node.target, ast.Constant(...), node.value, node.simple)
        return ast.Assign([node.target], node.value, lineno=node.lineno)


def to_bare_code(code: CodeType) -> list[object]:
    """Return comparable values for a function's bytecode.

    A function's own annotations and line numbers are not in its bytecode, but those of nested definitions are.
    """
    if code.co_name == ANNOTATE_FUNCTION:  # of a class, in which the annotated names may be fields
        return [constant for constant in code.co_consts if isinstance(constant, str)]
    nested = [constant.co_name for constant in code.co_consts if isinstance(constant, CodeType)]
    if not any(map(str.isidentifier, nested)) and "__firstlineno__" not in code.co_names:
        return [code.co_code, code.co_consts, code.co_names]
    instructions = [item for item in disassemble(code) if item.opname not in ("NOP", "EXTENDED_ARG")]
    ignored = _find_ignored_instructions(instructions)
    kept = [instruction for index, instruction in enumerate(instructions) if index not in ignored]
    offsets = [instruction.offset for instruction in kept]
    steps: list[object] = [code.co_consts[0] if code.co_flags & HAS_DOCSTRING else None]
    for instruction in kept:
        # Removing instructions shifts offsets and the indices of constants and names, so use what these refer to.
        argument: object = instruction.arg
        if instruction.opcode in dis.hasjrel:
            argument = bisect_left(offsets, instruction.argval)
        elif instruction.opcode in dis.hasconst:
            argument = instruction.argval
        elif instruction.opcode in dis.hasname:
            argument = instruction.argrepr
        steps.append((instruction.opname, argument))
    return steps


def _find_ignored_instructions(instructions: Sequence[dis.Instruction]) -> set[int]:
    """Return the indices of the instructions that annotate a nested function, or that load a class's line number.

    These annotate a function. The ones in brackets are there only if the annotations use a variable of an outer scope:

        [LOAD_FAST …, BUILD_TUPLE,] LOAD_CONST __annotate__, MAKE_FUNCTION, [SET_FUNCTION_ATTRIBUTE closure,]
        … SET_FUNCTION_ATTRIBUTE annotate
    """
    ignored = set()
    for index, instruction in enumerate(instructions):
        match instruction:
            case dis.Instruction(opname="SET_FUNCTION_ATTRIBUTE") if instruction.arg == ANNOTATE_ATTRIBUTE:
                ignored.add(index)
            case dis.Instruction(opname="STORE_NAME", argval="__firstlineno__"):
                ignored.add(index - 1)
            case dis.Instruction(argval=CodeType() as annotate) if annotate.co_name == ANNOTATE_FUNCTION:
                start, end = index, index + 2
                if annotate.co_freevars:
                    start, end = start - len(annotate.co_freevars) - 1, end + 1
                if instructions[end].argval != "__annotate_func__":
                    ignored.update(range(start, end))
    return ignored
