"""Result types that several views share, or that are stored as they are returned.

The CLI imports the `schemas` modules, so they may only use the standard library. A key that the
latest release lacks must be `NotRequired`, or the CLI would reject its responses.
"""

from typing import Literal, NotRequired, TypedDict


class Deployment(TypedDict):
    service: str
    environment: str
    version: str
    previousVersion: str
    timeUnixNano: str
    rollback: bool
    commits: NotRequired[str]
    commitsUrl: NotRequired[str]


class EvaluationState(TypedDict):
    current: bool
    ageSeconds: float
    progress: NotRequired[float]
    storedBytes: int


Precision = Literal["exact", "estimated", "lower_bound"]


class LogChange(TypedDict):
    service: str
    example: str
    words: list[str]
    warning: bool
    before: float
    during: float
    score: float


class MetricChange(TypedDict):
    service: str
    name: str
    kind: str
    unit: str
    statistic: str
    attributes: dict[str, str]
    before: float
    during: float
    score: float
    values: list[float | None]


class ConcurrentChanges(TypedDict):
    services: list[str]
    logs: list[LogChange]
    metrics: list[MetricChange]
    complete: bool
