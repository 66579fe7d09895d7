"""Response types for the traces behind a figure, which use only the standard library."""

from typing import NotRequired, TypedDict


class TraceQueries(TypedDict):
    all: str
    failed: NotRequired[str]
    rejected: NotRequired[str]
    inexact: NotRequired[dict[str, str]]


class AffectedTraces(TraceQueries):
    startUnixSeconds: int
    endUnixSeconds: int
    condition: str
    selection: NotRequired[str]
