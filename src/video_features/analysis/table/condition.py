"""Checks the SQL of `--where` for conditions that SQLite accepts, but that select other rows than the user expects.

SQLite sorts any text after any number, so `score > 0.9` holds for every row of a text column. `TypeChecker` splits a
valid condition at its operators, from lowest to highest precedence, to find out what each column is compared with:

    abs(score) > 0.9 and label in ('a', 'b')
    └──────┬───────┘     └────────┬────────┘     and
    abs(score)   0.9     label    ('a', 'b')     comparisons
        score                                    arithmetic and functions: must be a number
"""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, product
from typing import Literal

from ...errors import SettingsError, short_repr
from ...messages import Message
from ...outputs.segments import parse_cell

QUOTED = re.compile(r"""'(?:[^']|'')*'|`(?:[^`]|``)*`|"((?:[^"]|"")*)\"""")
NUMBER = r"0[xX][\da-fA-F]+|(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?"
TOKEN = re.compile(rf"{QUOTED.pattern}|\[.*?]|--[^\n]*|/\*.*?\*/|{NUMBER}|\w+|->>?|\|\||[<>=!]+|\S", re.DOTALL)


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


COMPARISONS = _words("< <= > >= = == != <>")
SEPARATORS = _words("and or , case when then else end from where having by select")
CLAUSES = _words("select from where group having order partition limit union except intersect join on")
MEMBERSHIP_TESTS = _words("is in between and")  # `and` as in `between x and y`
TEXT_TESTS = _words("like glob regexp match escape isnull notnull")
ARITHMETIC = _words("+ - * / % & | << >>")
NUMERIC_FUNCTIONS = _words("abs round sign ceil ceiling floor trunc sqrt pow power exp ln log log2 log10 mod")
NUMERIC_FUNCTIONS |= _words("sin cos tan asin acos atan atan2 degrees radians avg sum total")
COUNTING_FUNCTIONS = _words("count length instr unicode")
CHOOSING_FUNCTIONS = _words("coalesce ifnull nullif min max")  # these return one of their arguments
TEXT_FUNCTIONS = _words("lower upper trim ltrim rtrim replace substr substring")


@dataclass
class ColumnContent:
    """What the cells of a column hold.

    Attributes:
        first_text: Describes the first cell with text, and its row.
        first_word: Describes the first cell whose text cannot be read as a number. Text such as `007` does not count.
        markers: The markers of missing values that occur, such as `NA`.
    """

    has_numbers: bool = False
    has_booleans: bool = False
    has_large_integers: bool = False  # integers that a float would round
    first_text: str = ""
    first_word: str = ""
    markers: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class _Node:
    """A token, or a bracket (`(` or `case`) with its content."""

    text: str
    span: tuple[int, int]
    children: Sequence[_Node] = ()

    @property
    def word(self) -> str:
        return self.text.lower()


@dataclass(frozen=True)
class _Operand:
    """One of the values that an expression may have. `node` is the column or the literal that it comes from."""

    kind: Literal["number", "text", "literal"]
    node: _Node | None = None
    column: str = ""
    is_derived: bool = False  # computed from the column by a text function


A_NUMBER = _Operand("number")


def quote_name(name: str) -> str:
    return f"`{name.replace('`', '``')}`"


def list_names(where: str) -> list[str]:
    """Return the tokens of a condition, with the names of columns unquoted."""
    return [match[0].strip('`"[]') for match in TOKEN.finditer(where)]


def requote_names(where: str) -> str:
    """Replace the double quotes around column names with backticks, so that a misspelled name is an error.

    SQLite silently reads an unknown name in double quotes as a string.
    """
    return QUOTED.sub(lambda match: match[0] if match[1] is None else quote_name(match[1].replace('""', '"')), where)


def reject_python_syntax(where: str) -> None:
    """Raise SettingsError for idioms of Python and pandas that are valid SQL, but select other rows.

    SQL reads `0.1 < x < 0.9` as `(0.1 < x) < 0.9`, and `x > 1 & y > 2` as `(x > (1 & y)) > 2`.
    `~(x > 1)` is always true.
    """
    has_comparison = [False]  # for each open parenthesis
    for token in (match[0].lower() for match in TOKEN.finditer(where)):
        if token == "~" or (token in COMPARISONS and has_comparison[-1]):
            raise SettingsError(
                Message(
                    "{where} {}: chained comparisons, &, | and ~ mean something else in SQL than in Python",
                    short_repr(where),
                ),
                hints=['use and, or, not and between, as in "brightness between 0.1 and 0.9 and seconds > 2"'],
            )
        if token == "(":
            has_comparison.append(False)
        elif token == ")" and len(has_comparison) > 1:
            has_comparison.pop()
        elif token in COMPARISONS | SEPARATORS:
            has_comparison[-1] = token in COMPARISONS  # a separator, such as `and`, starts a new expression


class TypeChecker:
    """Checks a syntactically valid condition against the types of the columns, and adds the casts that it needs."""

    def __init__(self, where: str, columns: Mapping[str, ColumnContent]) -> None:
        self._where, self._columns = where, columns
        self._names = {name.lower(): name for name in columns}
        self._edits: dict[tuple[int, int], str] = {}

    def rewrite(self) -> str:
        """Return the condition, edited so that comparisons match the cells as the user wrote them.

        For example, `take > 5` matches the text `007`, `score = 'NA'` matches a cell that was read as NULL, and `ok =
        'TRUE'` matches a cell that was read as 1.

        Raises:
            SettingsError: A column with non-numeric text is used as a number.
        """
        nodes = self._parse(TOKEN.finditer(self._where))
        # Checking the types fills `_edits`. The whole condition must be a boolean, which is a number in SQLite.
        self._require_number(self._check(nodes))
        condition = self._where
        for (start, end), text in sorted(self._edits.items(), reverse=True):  # from the end, so that offsets stay valid
            condition = f"{condition[:start]} {text} {condition[end:]}"
        return condition

    def _parse(self, tokens: Iterator[re.Match[str]], closing: str = "") -> list[_Node]:
        """Consume tokens up to `closing`, nesting the content of parentheses and of `case … end`."""
        nodes: list[_Node] = []
        for token in tokens:
            word = token[0].lower()
            if word == closing:
                break
            if word in ("(", "case"):
                nodes.append(_Node(word, token.span(), self._parse(tokens, ")" if word == "(" else "end")))
            elif len(nodes) > 1 and nodes[-1].text == ".":  # a qualified name, such as segments.score
                nodes[-2:] = [_Node(token[0], (nodes[-2].span[0], token.end()))]
            elif word == "from" and nodes and nodes[-1].word == "distinct":  # `is distinct from` is like `is`
                nodes.pop()
            elif not word.startswith(("--", "/*")):  # skip SQL comments
                nodes.append(_Node(token[0], token.span()))
        return nodes

    def _check(self, nodes: Sequence[_Node]) -> list[_Operand]:
        """Check the types in an SQL expression, list or subquery, and return the operands that it can evaluate to."""
        if len(nodes) == 1:  # a single token may be a column that is named like a keyword, such as `match`
            return self._check_term(nodes)
        if nodes and nodes[0].word in ("select", "where", "partition", "order"):
            # Check all clauses. The result is the part after the first keyword, such as the columns of `select`.
            _, selected, *_ = [self._check(part) for part in _split(nodes, CLAUSES)]
            return selected
        if parts := _split(nodes, {","}):
            return self._check_all(parts)
        if parts := _split(nodes, {"and", "or"}):
            return self._check_numbers(parts)
        if nodes and nodes[0].word == "not":
            return self._check_numbers([nodes[1:]])
        # `not` (as in `not in`) and `distinct` do not affect the types.
        return self._check_operation([node for node in nodes if node.word not in ("not", "distinct")])

    def _check_all(self, parts: Sequence[Sequence[_Node]]) -> list[_Operand]:
        return [value for part in parts for value in self._check(part)]

    def _check_operation(self, nodes: Sequence[_Node]) -> list[_Operand]:
        """Check an expression without `and`, `or` or `not`, by splitting it at the operator of lowest precedence.

        Returns the operands that the SQL expression can evaluate to, or [] if its type is unknown. Booleans are
        numbers.
        """
        if parts := _split(nodes, COMPARISONS | MEMBERSHIP_TESTS, is_comparison=True):
            left, *others = map(self._check, parts)
            for right in others:
                self._compare(left, right)
            return [A_NUMBER]
        if parts := _split(nodes, TEXT_TESTS):
            self._check_all(parts)
            return [A_NUMBER]
        if parts := _split(nodes, ARITHMETIC):
            return self._check_numbers(parts)
        if parts := _split(nodes, {"||"}):  # string concatenation
            return _derive_text(self._check_all(parts))
        if _split(nodes, {"->", "->>"}):  # a JSON member has any type
            return []
        return self._check_term(nodes) if nodes else []

    def _check_term(self, nodes: Sequence[_Node]) -> list[_Operand]:
        """Check a parenthesis, a `case`, a call, a literal or a column, and return what it can evaluate to."""
        first, *rest = nodes
        if first.word == "(":
            return self._check(first.children)
        if first.word == "case":
            return self._check_case(first.children)
        if rest and rest[0].word == "(":
            return self._check_call(first.word, rest[0].children)
        if first.text.startswith("'"):
            return [_Operand("literal", first)]
        if re.fullmatch(NUMBER, first.text):
            return [A_NUMBER]
        column = self._names.get(_unquote(first.text).lower())
        if column is None:  # not a column; [] means that the type is unknown
            return [A_NUMBER] if first.word in ("true", "false") else []
        content = self._columns[column]
        is_number = content.has_numbers and not content.first_text
        return [_Operand("number" if is_number else "text", first, column)]

    def _check_call(self, function: str, nodes: Sequence[_Node]) -> list[_Operand]:
        """Check the argument types of an SQL function. Return the operands that it can evaluate to; [] if unknown."""
        parts = _split(nodes, {",", "as"}) or [list(nodes)]  # `as` occurs in `cast(x as text)`
        if function in NUMERIC_FUNCTIONS:
            return self._check_numbers(parts)
        first, *others = map(self._check, parts)
        other_values = list(chain.from_iterable(others))
        if function in CHOOSING_FUNCTIONS:  # these return one of their arguments
            if function in ("min", "max", "nullif"):
                self._compare(first, other_values)
            return first + other_values
        if function == "iif":  # iif(condition, a, b)
            self._require_number(first)
            return other_values
        if function in TEXT_FUNCTIONS or (function == "cast" and nodes[-1].word == "text"):
            return _derive_text(first)
        return [A_NUMBER] if function in COUNTING_FUNCTIONS or function == "cast" else []

    def _check_case(self, nodes: Sequence[_Node]) -> list[_Operand]:
        """Check the types in SQL's `case [subject] when … then … else … end`, and return its possible results."""
        keywords = [node.word for node in nodes if node.word in ("when", "then", "else")]
        subject, *branches = map(self._check, _split(nodes, keywords))
        results = []
        for keyword, values in zip(keywords, branches, strict=True):
            if keyword != "when":
                results += values
            elif nodes[0].word == "when":  # without a subject, each `when` is a condition
                self._require_number(values)  # SQLite's booleans are numbers
            else:
                self._compare(subject, values)
        return results

    def _check_numbers(self, parts: Sequence[Sequence[_Node]]) -> list[_Operand]:
        for part in parts:
            self._require_number(self._check(part))
        return [A_NUMBER]

    def _compare(self, left: Sequence[_Operand], right: Sequence[_Operand]) -> None:
        """Make both sides of a comparison compatible: cast text to a number, or fit a quoted literal to its column."""
        for operand, other in [*product(left, right), *product(right, left)]:
            if other.kind == "number":
                self._require_number([operand])
            elif other.kind == "literal" and operand.column and not operand.is_derived:
                self._fit_literal(operand, other)

    def _fit_literal(self, column: _Operand, literal: _Operand) -> None:
        """Make a literal such as 'NA' or 'TRUE' match the cells with that text, which are stored as NULL or 1."""
        assert column.node is not None and literal.node is not None
        content = self._columns[column.column]
        text = _unquote(literal.node.text)
        if text in content.markers:
            self._edits[column.node.span] = f"coalesce({self._get_source(column.node)}, {literal.node.text})"
        elif content.has_booleans and not content.first_text and isinstance(parse_cell(text), bool):
            self._edits[literal.node.span] = "1" if parse_cell(text) else "0"

    def _require_number(self, values: Sequence[_Operand]) -> None:
        """Check operands that an SQL condition uses as numbers.

        For a text column that holds only numbers, such as `007`, a CAST is added to `_edits`. Other text columns raise
        SettingsError.
        """
        for value in values:
            if value.kind != "text" or value.node is None:
                continue
            content = self._columns[value.column]
            # `first_text` describes the column's first text cell, and `first_word` its first non-numeric cell. A
            # derived value, such as `lower(x)`, is text even if the column is cast.
            if content.first_word or (value.is_derived and content.first_text):
                raise SettingsError(
                    Message(
                        "{where} {}: {} is used as a number, but is text: {}",
                        short_repr(self._where),
                        value.column,
                        content.first_word or content.first_text,
                    ),
                    hints=[
                        "compare it with a text in single quotes, or replace such cells with numbers or leave "
                        "them empty"
                    ],
                )
            if content.first_text:
                kind = "NUMERIC" if content.has_large_integers else "REAL"
                self._edits[value.node.span] = f"CAST({self._get_source(value.node)} AS {kind})"

    def _get_source(self, node: _Node) -> str:
        return self._where[slice(*node.span)]


def _split(nodes: Sequence[_Node], operators: Collection[str], *, is_comparison: bool = False) -> list[list[_Node]]:
    """Split tokens at the `operators`. Returns [] if no operator occurs.

    The `and` of `between x and y` is not a logical operator, so it is a split point only with `is_comparison`.
    """
    parts: list[list[_Node]] = [[]]
    is_in_between = False
    for node in nodes:
        is_operator = node.word in operators
        if node.word == "between":
            is_in_between = True
        elif node.word == "and" and is_in_between:
            is_in_between = False
            is_operator = is_comparison
        if is_operator:
            parts.append([])
        else:
            parts[-1].append(node)
    return parts if len(parts) > 1 else []


def _derive_text(values: Sequence[_Operand]) -> list[_Operand]:
    return [replace(value, is_derived=True) for value in values if value.kind == "text"]


def _unquote(token: str) -> str:
    if token[0] == "[":
        return token[1:-1]
    return token[1:-1].replace(2 * token[0], token[0]) if token[0] in "'`\"" else token
