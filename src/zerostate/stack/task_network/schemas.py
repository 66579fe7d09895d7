"""Response types of tasks and jobs. Only the standard library may be imported."""

from collections.abc import Sequence
from typing import Literal, NotRequired, TypedDict

Judgement = Literal["confirmed", "contradicts", "unchecked"]

Verdict = Literal[
    "verified", "unpaid", "no evidence", "differs", "conflicting", "forged"
]

Phase = Literal[
    "checking", "compiling", "transferring", "executing", "paying", "queued", "idle"
]
RunState = Literal["running", "unfinished", "cancelled", "failed", "completed"]
JobTaskState = Literal[RunState, "queued", "unpaid", "retried", "over_budget"]

TaskState = Literal[
    "running", "unfinished", "failed", "over_budget", "cancelled", "done", "paid"
]
"""Task state, derived from the requester's root span.

* running: the root span has heartbeats or, if it never had any, the trace has recent spans;
* unfinished: neither; the requester exited or its span was lost;
* failed, cancelled: as reported by the root span;
* over_budget: ran out of the fuel that its share of a job's budget pays for;
* done: succeeded, and is either free or has no verified payment in the trace;
* paid: succeeded, and is paid by a channel state that both parties signed.
"""


class Peer(TypedDict):
    peerId: str
    service: str | None


class TaskError(TypedDict):
    type: str
    message: str
    stderr: NotRequired[str]


class TaskProgress(TypedDict):
    phase: str
    reason: str | None
    spanId: str
    isStopped: bool
    elapsedNano: str
    stderr: str | None


class TaskSummary(TypedDict):
    traceId: str
    taskId: str | None
    jobId: str | None
    label: str | None
    program: str | None
    state: TaskState
    progress: TaskProgress | None
    error: TaskError | None
    startTimeUnixNano: str
    durationNano: str | None
    elapsedNano: str | None
    requester: Peer | None
    executor: Peer | None
    price: str | None
    judgement: Judgement
    rerun: Literal[
        "confirmed", "contradicted", "disputed", "replaced", "undecided", "none"
    ]
    rerunText: str
    why: str


class ListedTask(TaskSummary):
    sharesTrace: bool
    samplingWeight: NotRequired[float]


class Stage(TypedDict):
    name: str
    spanId: str
    isPhase: bool
    isCancelled: bool
    executor: Peer | None
    state: Literal["running", "abandoned", "ended"] | None
    service: str
    startTimeUnixNano: str
    durationNano: str
    error: str | None


class GuildMember(Peer):
    role: str


class Refusal(TypedDict):
    peer: Peer | None
    error: str | None


class Guild(TypedDict):
    guildId: str | None
    capabilities: list[str]
    members: list[GuildMember]
    candidates: int | None
    bids: int | None
    asked: int | None
    declined: list[Refusal]


# The class syntax does not allow the key "from".
_Sender = TypedDict("_Sender", {"from": Peer | None})


class Transmission(TypedDict):
    type: str | None
    spanId: str
    path: Literal["gossip", "direct", "relayed"]
    to: Peer | None
    relay: Peer | None
    messageId: str | None
    receivers: int | None
    bytes: int | None
    startTimeUnixNano: str
    durationNano: str
    attempts: int
    error: str | None


class TaskMessage(Transmission, _Sender):
    pass


class ResourceLimit(TypedDict):
    name: str
    used: str | None
    limit: str


class TaskWarning(TypedDict):
    name: str
    spanId: str
    ratio: float | None
    text: str | None


class ProgramPhase(TypedDict):
    name: str
    depth: int
    count: int
    durationNano: int
    fuel: str
    price: str


class TaskTimeline(TypedDict):
    stages: list[Stage]
    programPhases: list[ProgramPhase]
    guild: Guild | None
    messages: list[TaskMessage]
    limits: list[ResourceLimit]
    warnings: list[TaskWarning]


class Figure(TypedDict):
    name: str
    claimed: Sequence[str]
    signed: str | None
    paid: str | None
    settled: str | None
    judgement: Judgement
    why: str


class Payment(TypedDict):
    channelId: str
    nonce: str
    amount: str
    paidInChannel: str
    deposit: str
    payer: str
    payee: str
    chainId: str


class ChannelSettlement(TypedDict):
    traceIds: Sequence[str]
    transactions: Sequence[str]
    blocks: Sequence[str]
    nonces: Sequence[str]


class FuelCharge(TypedDict):
    fuel: str
    isLimit: bool
    perGigafuel: str
    amount: str


class PriceParts(TypedDict):
    base: str
    fuel: FuelCharge | None
    aboveCap: str


class Task(TaskSummary, TaskTimeline):
    verdict: Verdict
    priceParts: PriceParts | None
    reasons: Sequence[str]
    figures: list[Figure]
    receipt: dict[str, str] | None
    payment: Payment | None
    settlement: ChannelSettlement | None


class TasksVerdict(TypedDict):
    judgement: Judgement
    verdict: Verdict
    text: str
    taskId: str | None
    reasons: Sequence[str]


class JobSummary(TypedDict):
    traceId: str
    jobId: str
    name: str
    state: RunState
    requester: Peer
    runs: int
    startTimeUnixNano: str
    durationNano: str
    inputs: int | None
    completed: int | None
    failed: int | None
    suspectOutputs: int
    cost: str | None
    paidCost: str | None
    unpaidCost: str
    budget: str | None
    isBudgetExhausted: bool


class JobList(TypedDict):
    jobs: list[JobSummary]
    partial: bool


class JobPhase(TypedDict):
    phase: Phase
    executor: str | None
    durationNano: int


class JobExecutor(TypedDict):
    peerId: str
    service: NotRequired[str]
    isDisconnected: NotRequired[bool]
    unreproduced: NotRequired[int]
    completed: int
    failedInputs: int
    failed: int
    running: int
    stragglers: int
    medianNano: int | None
    cost: str
    paidCost: str
    unpaidCost: str


class JobExecution(TypedDict):
    executor: str
    state: RunState
    offsetNano: int
    durationNano: int
    compileNano: int
    isStraggler: bool


class TaskMove(TypedDict):
    fromExecutor: str
    toExecutor: str
    reason: str


class JobTaskRow(TypedDict):
    taskId: str
    label: str
    attempt: int
    state: JobTaskState
    error: TaskError | None
    executor: str | None
    price: str | None
    waitNano: int
    runNano: int | None
    isStraggler: bool
    isSuspect: bool
    isUnpaid: bool
    isOverBudget: bool
    moves: list[TaskMove]
    executions: list[JobExecution]
    failureGroup: int | None


class Job(JobSummary):
    summary: str
    phases: list[JobPhase]
    programPhases: list[ProgramPhase]
    costOutsidePhases: str
    tasksCost: str
    checksCost: str
    running: int
    queued: int
    waiting: list[str]
    retried: int
    moved: int
    results: int
    checkedResults: int
    extentNano: int
    medianNano: int | None
    stragglerNano: int | None
    executors: list[JobExecutor]
    failures: list[TaskError]
    tasks: list[JobTaskRow]
    partial: bool
