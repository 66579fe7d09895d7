"""Result types of incidents and causes. The rules of `schemas` apply."""

from typing import TypedDict


class Cause(TypedDict):
    name: str
    kind: str
    evidence: str


class Mechanism(TypedDict):
    kind: str
    evidence: str


class AffectedOperation(TypedDict):
    service: str
    operation: str
    entry: bool
    affected: int
    failed: int
    requests: int


class PathNode(TypedDict):
    name: str
    operation: str


class ExampleSpan(TypedDict):
    traceId: str
    spanId: str


class ComparedCause(Cause):
    service: str
    operation: str
    example: ExampleSpan


class SignalSeries(TypedDict):
    signal: str
    resource: str
    service: str
    operation: str
    unit: str
    startTimeUnixNano: str
    stepNano: str
    values: list[float | None]


class Incident(TypedDict):
    id: str
    summary: str
    environment: str
    startTimeUnixNano: str
    endTimeUnixNano: str | None
    status: str
    effect: str
    causes: list[Cause]
    mechanism: Mechanism | None
    affectedRequests: int
    failedRequests: int
    estimated: bool
    operations: list[AffectedOperation]
    path: list[PathNode]
    example: ExampleSpan
    healthyExample: ExampleSpan | None
    series: SignalSeries


class Deployment(TypedDict):
    service: str
    environment: str
    version: str
    previousVersion: str
    timeUnixNano: str
    rollback: bool


class Incidents(TypedDict):
    incidents: list[Incident]
    deployments: list[Deployment]
    enoughData: bool
    sparseServices: list[str]
    analysedMinutes: int
    screenedMinutes: int
    complete: bool
    notice: str
