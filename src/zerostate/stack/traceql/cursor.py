"""Token cursor and precedence climbing, shared by the field and spanset parsers."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeVar, final

from zerostate.errors import QuerySyntaxError
from zerostate.stack.traceql.tokens import Token, syntax_error_at, tokens

MAX_DEPTH: Final = 64
"""Maximum nesting depth of parentheses, braces and unary operators."""

LOGIC: Final = 1
RELATION: Final = 2
SUM: Final = 3
NOT: Final = 4
PRODUCT: Final = 5
POWER: Final = 6
"""Operator precedence levels. As in Tempo, ``&&`` and ``||`` have equal precedence."""

STRUCTURAL: Final = frozenset(
    [
        "->>",
        "<<-",
        ">>",
        "<<",
        "~",
        "!>",
        "!<",
        "!>>",
        "!<<",
        "&>",
        "&<",
        "&>>",
        "&<<",
        "&~",
    ]
)
"""Spanset-only operators. ``>``, ``<`` and ``!~`` are omitted: they also compare values."""

_LEVELS: Final = {
    **dict.fromkeys(("&&", "||"), LOGIC),
    **dict.fromkeys(("=", "!=", "=~", "!~", "<", "<=", ">", ">="), RELATION),
    **dict.fromkeys(STRUCTURAL, RELATION),
    **dict.fromkeys(("+", "-"), SUM),
    **dict.fromkeys(("*", "/", "%"), PRODUCT),
    "^": POWER,
}

_Node = TypeVar("_Node")


@final
class Cursor:
    """A position in a query's token stream.

    Attributes:
        token: The next token.
        previous: The text of the last consumed token.
    """

    def __init__(self, query: str) -> None:
        self._query = query
        self._tokens: Iterator[Token] = iter(list(tokens(query)))
        self._depth = 0
        self.previous = ""
        self.token = next(self._tokens)

    @property
    def is_at_end(self) -> bool:
        return self.token.kind == "end"

    def take(self) -> Token:
        """Consume and return the next token. The end token is returned repeatedly."""
        token = self.token
        self.previous = token.text
        self.token = next(self._tokens, token)
        return token

    def accept(self, text: str) -> bool:
        """Consume the next token if it is `text`, and return whether it was."""
        if self.token.text != text or self.token.kind not in ("operator", "word"):
            return False
        self.take()
        return True

    def expect(self, text: str) -> None:
        """Consume the token `text`, or raise `QuerySyntaxError`."""
        if not self.accept(text):
            raise self.unexpected(f"“{text}”")

    def expect_end(self, instead: str) -> None:
        """Raise `QuerySyntaxError` unless at the end. `instead` names the valid alternative."""
        if not self.is_at_end:
            raise self.unexpected(f"{instead} or the end of the query")

    def unexpected(self, expected: str) -> QuerySyntaxError:
        return self.error(self.token, f"expected {expected}, found {self.token}")

    def error(self, token: Token, problem: str) -> QuerySyntaxError:
        return syntax_error_at(self._query, token.start, problem)

    @contextmanager
    def nested(self) -> Iterator[None]:
        """Count the block as one level of nesting.

        Raises:
            QuerySyntaxError: The depth exceeds `MAX_DEPTH`.
        """
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise self.error(self.token, f"nested more than {MAX_DEPTH} levels deep")
        yield
        self._depth -= 1

    def binary(
        self,
        operand: Callable[[], _Node],
        combine: Callable[[Token, _Node, _Node], _Node],
        min_level: int = LOGIC,
    ) -> _Node:
        """Parse a chain of binary operators, building nodes with `combine`.

        Parsing stops at an operator with a precedence below `min_level`.
        """
        left = operand()
        while self.token.kind == "operator":
            level = _LEVELS.get(self.token.text, 0)
            if level < min_level:
                break
            operator = self.take()
            if level == POWER:
                # Only exponentiation is right-associative.
                with self.nested():
                    left = combine(operator, left, self.binary(operand, combine, level))
                continue
            terms = [left, self.binary(operand, combine, level + 1)]
            operators = [operator]
            while level == LOGIC and self.token.text == operator.text:
                operators.append(self.take())
                terms.append(self.binary(operand, combine, level + 1))
            left = _balanced(terms, operators, combine)
        return left


def _balanced(
    terms: list[_Node],
    operators: list[Token],
    combine: Callable[[Token, _Node, _Node], _Node],
) -> _Node:
    """Build a chain of one associative operator as a tree of logarithmic height."""
    if not operators:
        return terms[0]
    middle = len(operators) // 2
    return combine(
        operators[middle],
        _balanced(terms[: middle + 1], operators[:middle], combine),
        _balanced(terms[middle + 1 :], operators[middle + 1 :], combine),
    )
