"""The notifications of a recording whose exports arrive at their times, on a virtual clock."""

import gzip
import json
import math
import re
from collections import defaultdict
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.support.incident_api import Report
from zerostate.stack.alerts.alerting import NEWS_INTERVAL_S
from zerostate.stack.alerts.incident_news import IncidentNews
from zerostate.stack.alerts.news import RECENT_NS, Announcer, Check
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Journals, Sources
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.otlp import decode_json
from zerostate.stack.otlp.json_codec.log_json import logs_from_json
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_json
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.intake import RunningIntake
from zerostate.stack.running.maintenance import Maintenance
from zerostate.stack.store import DurableStore, StoreBounds
from zerostate.stack.triage.store import TriageStore

_TO_PROTOBUF = {
    "traces": lambda line: decode_json(line).batch.payload,
    "logs": lambda line: logs_from_json(line, 0),
    "running": lambda line: logs_from_json(line, 0),
    "metrics": metrics_from_json,
}
_TIME = re.compile(rb'"(?:endT|t)imeUnixNano":\s*"?(\d+)')


@dataclass
class VirtualClock:
    now_ns: int = 0

    def wall_ns(self) -> int:
        return self.now_ns

    monotonic_ns = wall_ns


def exports_by_check(labels: dict, directory: Path) -> dict[int, dict[str, bytes]]:
    """Join the exports before each check. Without arrivals, they arrive when they end."""
    arrivals_s = {}
    if "arrivals" in labels:
        arrivals_s = json.loads((directory / labels["arrivals"]).read_text())
    exports = defaultdict(lambda: defaultdict(bytes))
    for signal, convert in _TO_PROTOBUF.items():
        for name in labels.get(signal, ()):
            lines = gzip.decompress((directory / name).read_bytes()).splitlines()
            ends_s = (max(map(int, _TIME.findall(line))) / 1e9 for line in lines)
            for line, at_s in zip(lines, arrivals_s.get(name, ends_s), strict=True):
                exports[math.ceil(at_s / NEWS_INTERVAL_S)][signal] += convert(line)
    return exports


async def _unprocessed(body: bytes) -> list[bytes]:
    return [body]


async def replay(exports: dict[int, dict[str, bytes]]) -> list[Notification]:
    clock, alerts, sent = VirtualClock(), {}, []
    async with AsyncExitStack() as resources:
        directory = Path(resources.enter_context(TemporaryDirectory()))
        store, running = (
            DurableStore.open(directory, StoreBounds()),
            RunningSpans(clock),
        )
        resources.push_async_callback(store.aclose)
        reader = store.reader
        sources = Sources(
            samples=reader.samples,
            analysis=reader.analysis,
            triage=TriageStore(None),
            logs=store.logs,
            metrics=store.metrics,
            running=running,
            journals=Journals.of(store),
        )
        evaluator = Evaluator(DerivedData(sources, clock))
        resources.callback(evaluator.data.close)
        news = IncidentNews(
            reader,
            ErrorTriage(reader, evaluator),
            IncidentListing(evaluator),
            Announcer("", lambda _: False),
        )
        maintenance = Maintenance(running, reader, directory, keep_s=3_600)
        writers = {
            "traces": store.write_protobuf,
            "logs": store.logs.write_protobuf,
            "metrics": store.metrics.write_protobuf,
            "running": RunningIntake(running, store, _unprocessed).take_heartbeats,
        }
        for number in range(min(exports), max(exports) + 1):
            clock.now_ns = number * NEWS_INTERVAL_S * 10**9
            for signal, body in exports.get(number, {}).items():
                await writers[signal](body)
            await maintenance.sweep()
            if not await evaluator.catch_up(math.inf):
                raise SystemExit(evaluator.health.problem)
            check = Check(clock.now_ns - RECENT_NS, clock.now_ns, queue=sent)
            alerts = await news.check(alerts, check)
    return sent


async def opening_reports(labels: dict, directory: Path) -> list[Report]:
    """Return each notification of a new incident, with the text that it had at that time."""
    return [
        Report(
            each.labels["id"],
            each.starts_ns / 1e9,
            each.starts_ns / 1e9,
            each.labels["cause"],
            each.annotations["summary"],
        )
        for each in await replay(exports_by_check(labels, directory))
        if each.annotations.get("event") == "opened"
    ]
