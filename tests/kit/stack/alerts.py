"""Fakes and a harness for alerting tests."""

import asyncio
from pathlib import Path

from zerostate.stack.alerts.alerting import Alerting
from zerostate.stack.alerts.rules import RulesFile, parse_rules
from zerostate.stack.alerts.transports.failures import UnreachableError
from zerostate.stack.alerts.watched_file import WatchedRules
from zerostate.stack.store import SeriesPage, SeriesQuery
from zerostate.stack.store.model.records import MetricSeries
from zerostate.testing import FakeClock

RULES = """
webhook: http://127.0.0.1:1/hook
groups:
  - name: tests
    interval: 1m
    query_offset: 0s
    rules:
      - alert: Failures
        expr: ({ status = error } | count_over_time() by (.part)) > 0
        range: 2m
        for: 3m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.part }}: {{ $value }}"}
"""


def rules(text: str) -> RulesFile:
    return parse_rules(text, Path("alerts.yaml"))


class FakeSeriesReader:
    """A fake reader that returns the series values set by the test."""

    def __init__(self) -> None:
        self.values: dict[str, float] = {}

    async def start_range(self) -> None:
        return None

    async def series(self, query: SeriesQuery) -> SeriesPage:
        assert query.step_count == 1
        return SeriesPage(
            tuple(
                MetricSeries(((".part", part),), (value,))
                for part, value in sorted(self.values.items())
            )
        )


class FakeWebhook:
    """A fake webhook that records each notification as (status, part)."""

    def __init__(self) -> None:
        self.received: list[tuple[str, str]] = []
        self.messages: list[dict] = []
        self.is_up = True
        self.acknowledges = True

    async def post(self, _url: str, content: dict) -> None:
        if not self.is_up:
            raise UnreachableError("is down")
        self.messages.append(content)
        self.received.append((content["status"], content["commonLabels"]["part"]))
        if not self.acknowledges:
            raise UnreachableError("no response")


class Stack:
    """The alerting subsystem of a stack, with simulated crashes and restarts."""

    def __init__(self, directory: Path, text: str = RULES, reader=None) -> None:
        self.directory = directory
        self.file = directory / "alerts.yaml"
        self.file.write_text(text)
        self.clock = FakeClock()
        self.reader = reader or FakeSeriesReader()
        self.webhook = FakeWebhook()
        self.loop = asyncio.Runner()
        self.start()

    def start(self, running=None, logs=None) -> None:
        self.alerting = Alerting(
            WatchedRules(self.file),
            reader=self.reader,
            directory=self.directory,
            page_url="http://127.0.0.1:16686",
            clock=self.clock,
            post=self.webhook.post,
            running=running,
            logs=logs,
        )

    def crash(self) -> None:
        """Simulate a crash, which loses all in-memory state."""
        self.alerting.close()

    def evaluate(self, **values: float) -> None:
        self.reader.values = values
        self.loop.run(self.alerting.evaluate_due())

    def deliver(self) -> None:
        self.loop.run(self.alerting.sender.send_all())

    def states(self) -> dict[str, str]:
        return {
            alert.labels["part"]: str(alert.state)
            for alerts in self.alerting.state_store.alerts.values()
            for alert in alerts.values()
        }

    def close(self) -> None:
        self.alerting.close()
        self.loop.close()
