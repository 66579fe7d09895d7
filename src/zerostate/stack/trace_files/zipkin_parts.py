"""Merging of Zipkin spans that were reported in several parts.

A tracer may flush a span before it ends, or report late tags as another entry with the
same id. Zipkin merges such entries when a trace is read.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any, Final

_MAX_CANDIDATES: Final = 4
"""Number of earlier spans with its id that a part is compared with, which bounds the cost."""


def merge_parts(raw_spans: Iterable[object]) -> list[object]:
    """Return the spans with their parts merged. Malformed entries are left unchanged."""
    spans: list[object] = []
    by_id: defaultdict[tuple[str, str], list[dict[str, Any]]] = defaultdict(list)
    for raw in raw_spans:
        if not isinstance(raw, dict):
            spans.append(raw)
            continue
        candidates = by_id[_id(raw, "traceId"), _id(raw, "id")]
        for span in candidates[-_MAX_CANDIDATES:]:
            if _is_part_of(raw, span):
                _merge(raw, span)
                break
        else:
            # Copied, because merging changes the span and its collections.
            span = {
                key: value.copy() if isinstance(value, dict | list) else value
                for key, value in raw.items()
            }
            candidates.append(span)
            spans.append(span)
    return spans


def _id(span: dict[str, Any], key: str) -> str:
    return str(span.get(key)).lower().lstrip("0")


def _is_part_of(part: dict[str, Any], span: dict[str, Any]) -> bool:
    # Two finished spans are copies or share an id by mistake; the store handles both.
    # A server that shares its client's id differs in kind, service or the flag.
    return (
        not all(each.get("timestamp") and each.get("duration") for each in (part, span))
        and bool(part.get("shared")) == bool(span.get("shared"))
        and all(
            not first or not second or first == second
            for first, second in zip(_identity(part), _identity(span), strict=True)
        )
    )


def _identity(span: dict[str, Any]) -> tuple[object, ...]:
    endpoint = span.get("localEndpoint")
    service = endpoint.get("serviceName") if isinstance(endpoint, dict) else None
    return span.get("kind"), span.get("timestamp"), service


def _merge(part: dict[str, Any], span: dict[str, Any]) -> None:
    for key, value in part.items():
        match span.get(key), value:
            case dict() as members, dict():
                members.update(
                    (name, member)
                    for name, member in value.items()
                    if member or name not in members
                )
            case list() as items, list():
                # A later part may repeat what an earlier one reported.
                items += value[len(items) :] if value[: len(items)] == items else value
            case _ if value or key not in span:
                span[key] = value
