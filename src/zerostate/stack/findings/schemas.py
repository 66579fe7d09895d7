"""Result types of findings. The rules of `derived.schemas` apply."""

from typing import NotRequired, TypedDict

from zerostate.stack.derived.schemas import Precision


class Finding(TypedDict):
    kind: str
    title: str
    service: str
    operation: str
    subject: str
    evidence: str
    criticalPathNano: str
    traceId: str
    spanIds: list[str]


class TraceFindings(TypedDict):
    traceId: str
    findings: list[Finding]
    analysed: bool
    jobSummary: NotRequired[str]
    jobTasks: NotRequired[int]


class RankedFinding(Finding):
    affected: int
    analysed: int
    count: NotRequired[int]
    precision: NotRequired[Precision]
    totalNano: str
    timesUnixNano: NotRequired[list[str]]
    incidentId: NotRequired[str]


class RankedFindings(TypedDict):
    findings: list[RankedFinding]
    analysedTraces: int
    preview: bool
    complete: NotRequired[bool]
    sampleEndUnixNano: NotRequired[str]
    undersampledOperations: NotRequired[int]
