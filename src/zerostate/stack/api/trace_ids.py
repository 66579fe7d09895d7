"""Which trace is meant by an id that may be cut short."""

from typing import Final

from zerostate.errors import InvalidQueryError
from zerostate.ids import parse_trace_prefix
from zerostate.stack.api.params import parse_trace
from zerostate.stack.store import Reader

MAX_CANDIDATES: Final = 8
"""Ids that are named when several begin alike: what fits on a screen."""

_ID_DIGITS: Final = 32
_SHORT_ID_DIGITS: Final = 16


async def find_trace_id(reader: Reader, name: str, text: str) -> bytes:
    """Return the id of the trace that `text` names, stored or not.

    Fewer than 32 digits are either an id without its leading zeros, as Jaeger writes
    64-bit ones, or the beginning of an id, with or without the zeros of a 64-bit one.
    The former wins if both are stored.

    Args:
        reader: Knows which traces are stored.
        name: The parameter that `text` came in.
        text: Up to 32 hex digits in either case, or a whole id in base64.

    Raises:
        InvalidQueryError: `text` is no trace id, or several stored ones begin with it.
    """
    try:
        prefix = parse_trace_prefix(text)
    except ValueError:
        return parse_trace(name, text)
    padded = bytes.fromhex(prefix.rjust(_ID_DIGITS, "0"))
    if len(prefix) == _ID_DIGITS or await reader.trace(padded) is not None:
        return padded
    stored = set(await reader.trace_ids(prefix, MAX_CANDIDATES + 1))
    if len(prefix) < _SHORT_ID_DIGITS:
        short = prefix.rjust(len(prefix) + _SHORT_ID_DIGITS, "0")
        stored.update(await reader.trace_ids(short, MAX_CANDIDATES + 1))
    found = sorted(stored)
    if len(found) > 1:
        candidates = tuple(trace_id.hex() for trace_id in found[:MAX_CANDIDATES])
        more = " and more" if len(found) > MAX_CANDIDATES else ""
        error = InvalidQueryError(
            f"several trace ids begin with {prefix}: {', '.join(candidates)}{more}"
        )
        error.candidates = candidates
        raise error
    return found[0] if found else padded
