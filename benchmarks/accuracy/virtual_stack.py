"""The store, scheduler and alerting of a stack, without sockets and on a virtual clock."""

from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.accuracy.exports import Export
from benchmarks.accuracy.matching import Notification, Report
from benchmarks.accuracy.recordings import RecordingError
from zerostate.stack.alerts import Alerting, WatchedRules
from zerostate.stack.alerts.notifications import INCIDENT, NAME_LABEL
from zerostate.stack.alerts.topics import News
from zerostate.stack.app.stored_analyses import StoredAnalyses
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.otlp.running_reports import split_heartbeats
from zerostate.stack.running import Maintenance, RunningIntake, RunningSpans
from zerostate.stack.store import DurableStore
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.triage.store import TriageStore
from zerostate.units import NS_PER_S

KEEP_S = 50 * 365 * 86_400
"""The store expires telemetry by the real clock, and a recording may have any age."""

_URL = "http://stack.invalid"
"""Nothing connects to it, because `VirtualStack` replaces the webhook's transport."""


@dataclass
class VirtualClock:
    now_ns: int = 0

    def wall_ns(self) -> int:
        return self.now_ns

    def monotonic_ns(self) -> int:
        return self.now_ns


class VirtualStack:
    """A stack that works only when it is called. `notifications` is its webhook's log."""

    def __init__(self, clock: VirtualClock, resources: AsyncExitStack) -> None:
        self.notifications: list[Notification] = []
        self._clock = clock
        directory = Path(resources.enter_context(TemporaryDirectory()))
        config = StackConfig(data_dir=directory, bounds=StoreBounds(keep_s=KEEP_S))
        self._store = store = DurableStore.open(directory, config.bounds)
        resources.push_async_callback(store.aclose)

        running, triage = RunningSpans(clock), TriageStore(None)
        self._intake = RunningIntake(running, store, _unprocessed)
        self._maintenance = Maintenance(running, store.reader, directory, keep_s=KEEP_S)
        stored = StoredAnalyses(config, store, triage, running)
        resources.callback(stored.close)
        self._analyses = stored.analyses
        # As in a real stack, alerting then reads the results without starting a round.
        self._analyses.data.is_scheduled = True
        self.listing = self._analyses.incidents

        rules = directory / "alerts.yaml"
        rules.write_text(f"webhook: {_URL}\n")
        reader = with_logged_exceptions(store.reader, store.logs)
        self._alerting = Alerting(
            WatchedRules(rules),
            reader=reader,
            directory=directory,
            page_url=_URL,
            clock=clock,
            post=self._receive,
            running=running,
            news=News(
                reader, self.listing, self._analyses.errors, _URL, lambda _: False
            ),
        )
        resources.callback(self._alerting.close)

    async def write(self, exports: Iterable[Export], *, with_heartbeats: bool) -> None:
        """Store exports in one request per signal; protobuf merges joined messages."""
        bodies = {signal: bytearray() for signal in ("traces", "logs", "metrics")}
        for export in exports:
            bodies[export.signal] += export.body
        traces, logs, metrics = map(bytes, bodies.values())
        if traces:
            await self._intake.write_protobuf(traces)
        if self._intake.may_have_heartbeats(logs):
            if with_heartbeats:
                await self._intake.take_heartbeats(logs)
            logs = split_heartbeats(logs).rest or b""
        if logs:
            await self._store.logs.write_protobuf(logs)
        if metrics:
            await self._store.metrics.write_protobuf(metrics)

    async def evaluate(self) -> None:
        """Run rounds until they cover all telemetry, however long that takes."""
        await self._maintenance.sweep()
        evaluator = self._analyses.evaluator
        await self._analyses.scheduler.advance()
        while evaluator.is_behind or self._analyses.errors.history.backlog:
            await self._analyses.scheduler.advance()
        if problems := evaluator.results.problems:
            raise RecordingError(f"an internal error stopped {', '.join(problems)}")

    async def notify(self) -> None:
        await self._alerting.evaluate_due()
        for name, evaluation in self._alerting.evaluations.items():
            if evaluation.error:
                raise RecordingError(f"the check of {name} failed: {evaluation.error}")
        await self._alerting.sender.send_all()

    async def _receive(self, _url: str, message: Any) -> None:
        for alert in message["alerts"]:
            if alert["status"] == "firing":
                now_s = self._clock.now_ns / NS_PER_S
                self.notifications.append(_notification(alert, now_s))


@asynccontextmanager
async def virtual_stack(clock: VirtualClock) -> AsyncIterator[VirtualStack]:
    async with AsyncExitStack() as resources:
        yield VirtualStack(clock, resources)


async def _unprocessed(body: bytes) -> list[bytes]:
    return [body]


def claim_of(line: str) -> str:
    """Return a notification's reason without the evidence in its last parentheses."""
    text, depth = line.removesuffix("."), 0
    for index in reversed(range(len(text))):
        depth += (text[index] == ")") - (text[index] == "(")
        if depth == 0:
            return text[:index].rstrip() if text[index] == "(" else text
    return text


def _notification(alert: Mapping[str, Any], sent_s: float) -> Notification:
    labels, annotations = alert["labels"], alert["annotations"]
    start_s = datetime.fromisoformat(alert["startsAt"]).timestamp()
    cause = labels.get("cause", labels.get("service", ""))
    reasons = tuple(map(claim_of, annotations.get("reasons", "").splitlines()))
    report = Report(
        labels["id"], start_s, start_s, cause, annotations["summary"], reasons=reasons
    )
    event = annotations["event"] if labels[NAME_LABEL] == INCIDENT else None
    return Notification(event, sent_s, report)
