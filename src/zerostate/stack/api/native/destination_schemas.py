"""The response types of the routes under ``/api/zs/destinations``."""

from typing import TypedDict


class ListedDestination(TypedDict):
    name: str
    kind: str
    host: str
    saved: bool
    environment: str
    waiting: int
    lastDelivery: str | None
    problem: str | None


class DestinationList(TypedDict):
    destinations: list[ListedDestination]
    denial: str | None


class TestedDestination(TypedDict):
    kind: str
    host: str
    problem: str | None


class AddedDestination(TypedDict):
    destination: ListedDestination
    added: bool
    note: str | None


class RemovedDestination(TypedDict):
    name: str
    dropped: int
