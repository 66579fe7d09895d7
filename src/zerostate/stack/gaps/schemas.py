"""The response of ``/api/zs/gaps``."""

from typing import TypedDict


class Gap(TypedDict):
    service: str
    kind: str
    text: str
    remedy: str
    operations: list[str]


class Gaps(TypedDict):
    gaps: list[Gap]
    complete: bool
