"""The users and tenants on whose behalf requests are made."""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote, unquote_plus

from zerostate._base.redaction.secret_names import MASK
from zerostate.trace_analysis.reading.tables.conventions import TENANT, USER

IDENTIFYING_KEYS: Final = frozenset((*USER, *TENANT))

_MIN_DISTINCT_CHARS: Final = 4
"""A shorter id is part of many words and numbers by chance."""

_PLACEHOLDERS: Final = frozenset(
    (
        *("", "-", "null", "nil", "none", "undefined", "unknown", "n/a"),
        *("true", "false"),
        *("anonymous", "anonymoususer", "anon", "guest", "unauthenticated"),
        *("0", "-1", "00000000-0000-0000-0000-000000000000"),
        *(MASK.lower(), "filtered", "masked", "hidden", "scrubbed"),
    )
)

_DECORATION: Final = " \t[]<>()*"
"""The characters around a mask, as in ``[redacted]``, and those of ``****``."""


class Identified(NamedTuple):
    """The ids on one span, by attribute. `trace` is any key of its trace."""

    trace: int
    start_ns: int
    service: str
    ids: Mapping[str, str]


def is_identity(text: str) -> bool:
    """Return whether a value names a user or tenant, and is not a placeholder or a mask."""
    return text.strip(_DECORATION).lower() not in _PLACEHOLDERS


def contains_identity(text: str, ids: Iterable[str]) -> bool:
    """Return whether a text contains one of `ids`, in any case, and even if it is URL-encoded."""
    spellings = {each.casefold() for each in (text, unquote(text), unquote_plus(text))}
    return any(
        _contains(spelling, each.casefold()) for each in ids for spelling in spellings
    )


def _contains(text: str, identity: str) -> bool:
    if identity not in text:
        return False
    alone = rf"(?<![^\W_]){re.escape(identity)}(?![^\W_])"
    return len(identity) >= _MIN_DISTINCT_CHARS or bool(re.search(alone, text))


def identities_by_trace(
    spans: Iterable[Identified], keys: Sequence[str]
) -> tuple[str, dict[int, str]]:
    """Return the first of `keys` that identifies the most traces, and its value in each.

    Only one attribute is used, because the id and the email address of a user would count twice.
    """
    ordered = sorted(spans, key=lambda each: (each.start_ns, each.service))
    found = ((key, _values_by_trace(ordered, key)) for key in keys)
    return max(found, key=lambda each: len(each[1]))


def _values_by_trace(ordered: Sequence[Identified], key: str) -> dict[int, str]:
    """Return the value of the first service that records one, unless it records several.

    A later service may record the account of its caller. Several values in one service belong to
    a batch or to requests that share a trace, and it is unknown which of them were affected.
    """
    first_services: dict[int, str] = {}
    values = defaultdict(set)
    for span in ordered:
        if key not in span.ids or not is_identity(span.ids[key]):
            continue
        if first_services.setdefault(span.trace, span.service) == span.service:
            values[span.trace].add(span.ids[key])
    return {trace: own.pop() for trace, own in values.items() if len(own) == 1}
