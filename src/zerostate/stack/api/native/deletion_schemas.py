"""Response types of the deletion routes. The rules of `schemas` apply."""

from typing import TypedDict


class DeletionPreview(TypedDict):
    count: int
    keys: list[str]
    truncated: bool
    sample: list[dict[str, object]]
    unsearched: list[str]


class DeletionStatus(TypedDict):
    id: str
    complete: bool
    problem: str
    unsearched: list[str]
