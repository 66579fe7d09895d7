"""Validation of JSON responses from the stack and from nodes against type hints."""

from typing import TypeVar, cast, is_typeddict

import msgspec

from zerostate.errors import ProcessError, QueryError

T = TypeVar("T")


def parse_response(
    kind: type[T], response: object, expected: str, source: str = "node"
) -> T:
    """Validate decoded JSON and convert it to `kind`, a `msgspec.Struct` or `TypedDict`.

    Unknown keys are dropped, since a newer version may report more.

    Raises:
        ProcessError: A node's response is not `expected`, such as ``a channel``.
        QueryError: The same, if `source` is ``stack``.
    """
    try:
        return _convert(kind, response)
    except msgspec.ValidationError as exc:
        error = QueryError if source == "stack" else ProcessError
        raise error(f"invalid response from the {source}: expected {expected}") from exc


def check_response(kind: type[T], response: object, expected: str) -> T:
    """Validate a stack's response, but keep its key order and unknown keys for ``--json``."""
    parse_response(kind, response, expected, "stack")
    return cast("T", response)


def parse_optional(kind: type[T], response: object) -> T | None:
    """Like `parse_response`, but return None for a backend that responds differently."""
    try:
        return _convert(kind, response)
    except msgspec.ValidationError:
        return None


def _convert(kind: type[T], response: object) -> T:
    try:
        return msgspec.convert(response, kind)
    except msgspec.ValidationError as exc:
        # A newer stack may report more values for a `Literal`, which commands only print.
        if is_typeddict(kind) and str(exc).startswith("Invalid enum value"):
            return cast("T", response)
        raise
