"""Result types of incidents. The rules of `derived.schemas` apply."""

from typing import NotRequired, TypedDict

from zerostate.stack.comparison.schemas import Cause, ExampleSpan, Reason
from zerostate.stack.derived.schemas import Deployment, Precision
from zerostate.stack.selection.schemas import AffectedTraces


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
    healthCheck: NotRequired[bool]
    traces: NotRequired[AffectedTraces]


class PathNode(TypedDict):
    name: str
    operation: str


class SignalSeries(TypedDict):
    signal: str
    resource: str
    service: str
    operation: str
    unit: str
    startTimeUnixNano: str
    stepNano: str
    values: list[float | None]


class Episode(TypedDict):
    startTimeUnixNano: str
    endTimeUnixNano: str


class Acknowledgement(TypedDict):
    by: str
    timeUnixNano: str


class Hold(TypedDict):
    title: NotRequired[str]
    rule: str
    reason: str
    environment: str
    service: str
    operation: str
    symptom: str
    startTimeUnixNano: str
    endTimeUnixNano: str | None
    untilUnixNano: str
    active: bool
    incident: str | None


class Transition(TypedDict):
    sequence: int
    kind: str
    timeUnixNano: str
    detail: str


class Transitions(TypedDict):
    id: str
    aliases: list[str]
    transitions: list[Transition]


class BriefLine(TypedDict):
    text: str
    reason: NotRequired[int]
    location: NotRequired[str]


class Brief(TypedDict):
    what: list[BriefLine]
    who: list[BriefLine]
    where: list[BriefLine]
    why: list[BriefLine]
    advice: str


class AffectedIdentity(TypedDict):
    id: str
    affected: int
    failed: int
    traces: str
    failedTraces: NotRequired[str]


class AffectedGroup(TypedDict):
    count: int
    precision: Precision
    attribute: str
    identifiedRequests: int
    mostAffected: list[AffectedIdentity]


class Affected(TypedDict):
    summary: str
    users: NotRequired[AffectedGroup]
    tenants: NotRequired[AffectedGroup]
    startUnixSeconds: int
    endUnixSeconds: int


class Incident(TypedDict):
    id: str
    title: NotRequired[str]
    summary: str
    brief: NotRequired[Brief]
    environment: str
    startTimeUnixNano: str
    endTimeUnixNano: str | None
    status: str
    minor: NotRequired[bool]
    acknowledgement: NotRequired[Acknowledgement]
    hold: NotRequired[Hold]
    effect: str
    symptom: NotRequired[str]
    episodes: NotRequired[list[Episode]]
    causes: list[Cause]
    mechanism: Mechanism | None
    reasons: NotRequired[list[Reason]]
    affectedRequests: int
    failedRequests: int
    outcome: NotRequired[str]
    estimated: bool
    affected: NotRequired[Affected]
    operations: list[AffectedOperation]
    omittedOperations: NotRequired[int]
    spansExpired: NotRequired[bool]
    path: list[PathNode]
    example: ExampleSpan
    healthyExample: ExampleSpan | None
    series: SignalSeries
    serviceCondition: str


class Incidents(TypedDict):
    incidents: list[Incident]
    holds: NotRequired[list[Hold]]
    deployments: list[Deployment]
    enoughData: bool
    sparseServices: list[str]
    analysedMinutes: int
    complete: bool
    notice: str
    state: str
    lastRequestUnixNano: NotRequired[str | None]
