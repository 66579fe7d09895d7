"""The reader of SQL, which also distinguishes lookups from writes, pages and batches."""

import re
from typing import Final, Literal, TypeAlias

from zerostate._base.caches import memoise
from zerostate.trace_analysis.reading.statements.dialects import Dialect
from zerostate.trace_analysis.reading.statements.folding import (
    fold_columns,
    fold_repetitions,
    fold_values,
)
from zerostate.trace_analysis.reading.statements.masking import mask
from zerostate.trace_analysis.reading.statements.statement import (
    BLOCKING,
    PLACEHOLDER,
    Statement,
    size_bytes,
)
from zerostate.trace_analysis.reading.statements.structure import structure_of

MAX_FINGERPRINT_CHARS: Final = 16_000
"""The part of a folded statement that identifies it. An ORM's condition follows its subqueries."""

_CACHE_BYTES: Final = 4 * 10**6
"""Enough for the templates of a large application."""

_NAMED_PARAMETER: Final = re.compile(r"(?<=[ =(,])[:@]\w+")
_FROM: Final = re.compile(r"\bFROM\b", re.IGNORECASE)
_WRITE: Final = re.compile(r"\b(?:INSERT|UPDATE|DELETE)\b", re.IGNORECASE)

# These match statements in upper case whose values are masked.
_EQUALITY: Final = re.compile(r"[\w\"`\]] ?= ?\?|\? ?= ?[\w\"`\[]")
_BY_ID: Final = re.compile(r"\bID[\"`\]]? ?= ?\?")
_OFFSET: Final = re.compile(r"\bOFFSET\b|\bLIMIT \?,")
_KEYSET: Final = re.compile(r"\A(?>.*?[<>]=? ?\?).*\bLIMIT\b")
_LIST: Final = re.compile(r"(ID|KEY)?[\"`\]]? (?:IN ?\((\?(?: ?, ?\?)+)|= ?ANY ?\()")
_MAX_ENUM_VALUES: Final = 5
"""A list of at most this many values, beside an equality, is a filter and not a batch."""

_LATER_PAGE: Final = re.compile(r"\bOFFSET [1-9]|\bLIMIT [1-9]\d*,", re.IGNORECASE)
_FIRST_PAGE: Final = re.compile(r"\bOFFSET 0\b|\bLIMIT 0,", re.IGNORECASE)

_Page: TypeAlias = Literal["first", "later"] | None
"""The page that a literal offset selects."""


def read_sql(statement: str, dialect: Dialect, parameters: str) -> Statement:
    """Read SQL that may be truncated. `parameters` has the recorded values, if any."""
    text, masked = mask(statement, dialect)
    upper = text.upper()
    has_offset = "OFFSET" in upper or "LIMIT" in upper
    result = _read_masked(masked, _page_of(text) if has_offset else None)
    if not parameters and PLACEHOLDER.search(text):
        return result
    is_constant = masked == text and "FROM" in upper and "WHERE" not in upper
    return result._replace(identity=text + parameters, is_constant=is_constant)


def _page_of(text: str) -> _Page:
    if _LATER_PAGE.search(text):
        return "later"
    return "first" if _FIRST_PAGE.search(text) else None


@memoise(_CACHE_BYTES, size_bytes)
def _read_masked(masked: str, page: _Page) -> Statement:
    folded = fold_columns(masked)
    upper = _NAMED_PARAMETER.sub("?", folded).upper()
    label = fold_values(folded)
    fingerprint = fold_repetitions(label)[:MAX_FINGERPRINT_CHARS]
    verb, tables, main_table = structure_of(fingerprint)
    is_select = verb == "SELECT" and bool(_FROM.search(folded))
    return Statement(
        fold_values(masked),
        is_read=is_select and not _WRITE.search(folded),
        is_batched=_is_page(upper, page) or _is_batch(upper),
        is_blocking=bool(BLOCKING.match(folded)),
        label=label,
        fingerprint=fingerprint,
        verb=verb,
        tables=tables,
        main_table=main_table,
    )


def _is_page(upper: str, page: _Page) -> bool:
    """Return whether a query fetches a page. Some ORMs add an offset to every query."""
    if page == "later":
        return True
    if _BY_ID.search(upper) and "JOIN" not in upper:
        return False
    if _KEYSET.search(upper):
        return True
    if not _OFFSET.search(upper):
        return False
    # Pages are meaningless without an order.
    is_first = "ORDER BY" not in upper or page == "first"
    return not (is_first and _EQUALITY.search(upper))


def _is_batch(upper: str) -> bool:
    has_equality = _EQUALITY.search(upper)
    return any(
        is_key or values.count("?") > _MAX_ENUM_VALUES or not has_equality
        for is_key, values in _LIST.findall(upper)
    )
