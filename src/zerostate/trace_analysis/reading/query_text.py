"""The pieces from which analyses and links compose TraceQL conditions."""

import json
import re
from collections.abc import Iterable

from zerostate.trace_analysis.reading.tables.dialects import EVENT_KEYS


def field_of(key: str) -> str:
    """Return the field of a span's attribute, or of one of the `EVENT_KEYS`."""
    if key in EVENT_KEYS:
        return key
    return f"span.{key if re.fullmatch(r'[A-Za-z0-9_.]+', key) else json.dumps(key)}"


def matches(field: str, pattern: str) -> str:
    return f"{field} =~ {quoted(pattern)}"


def escaped(text: str) -> str:
    """Return an RE2 pattern for a literal text."""
    return re.sub(r"[\\^$.*+?()\[\]{}|]", r"\\\g<0>", text)


def any_of(conditions: Iterable[str]) -> str:
    terms = list(conditions)
    return f"({' || '.join(terms)})" if len(terms) > 1 else "".join(terms)


def has_any(*keys: str) -> str:
    return any_of(f"{field_of(key)} != nil" for key in keys)


def all_of(conditions: Iterable[str]) -> str:
    terms = list(conditions)
    return f"({' && '.join(terms)})" if len(terms) > 1 else "".join(terms)


def quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
