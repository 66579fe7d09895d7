"""The responses of ``/api/zs/queues`` and ``/api/zs/schedules``."""

from typing import Literal, NotRequired, TypeAlias, TypedDict

MessageFigure: TypeAlias = Literal[
    "sent",
    "done",
    "retried",
    "failed",
    "deadLettered",
    "scheduled",
    "unknown",
    "untracedSends",
    "waiting",
    "waited",
]

MessageState: TypeAlias = Literal[
    "done", "failed", "deadLettered", "waiting", "scheduled", "unknown"
]

QueueGapKind: TypeAlias = Literal[
    "consumer", "deliveries", "sends", "failures", "overflow", "retired"
]


class QueueGap(TypedDict):
    kind: QueueGapKind
    text: str


class QueueFigures(TypedDict):
    sent: int
    done: int
    retried: int
    failed: int
    deadLettered: int
    unknown: int
    untracedSends: int
    waiting: NotRequired[int]
    oldestNano: NotRequired[int]
    waitP50Nano: NotRequired[int]
    waitP95Nano: NotRequired[int]
    waitP99Nano: NotRequired[int]


class QueueRow(QueueFigures):
    id: str
    queue: str
    consumer: str
    group: str
    cluster: str
    environment: str
    scheduled: int
    clearNano: NotRequired[int]
    estimated: bool
    gaps: list[QueueGap]


class Queues(TypedDict):
    startUnixNano: str
    endUnixNano: str
    queues: list[QueueRow]
    queueCount: int
    environments: list[str]
    complete: bool


class QueueSeries(TypedDict):
    partition: NotRequired[int]
    total: QueueFigures
    points: list[QueueFigures]


class QueueHistory(TypedDict):
    startUnixNano: str
    endUnixNano: str
    stepSeconds: int
    queue: QueueRow
    points: list[QueueFigures]
    partitions: list[QueueSeries]
    partitionCount: int
    complete: bool


class MessageSpan(TypedDict):
    traceId: str
    spanId: str
    timeUnixNano: str


class QueueMessage(TypedDict):
    state: MessageState
    count: int
    attempts: int
    partition: NotRequired[int]
    waitNano: NotRequired[int]
    send: NotRequired[MessageSpan]
    delivery: NotRequired[MessageSpan]


class QueueMessages(TypedDict):
    messages: list[QueueMessage]
    hasMore: bool
    complete: bool


class JobRun(TypedDict):
    traceId: str
    timeUnixNano: str
    failed: bool


class ScheduledJob(TypedDict):
    service: str
    operation: str
    environment: str
    periodNano: int
    overdue: bool
    lastRun: JobRun
    lastSuccess: NotRequired[JobRun]


class ScheduledJobs(TypedDict):
    jobs: list[ScheduledJob]
    complete: bool
