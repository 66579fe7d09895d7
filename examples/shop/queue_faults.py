"""Faults of the workers and of the broker. Their labels have a reason, and count lost jobs."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager

from faults import Event, Injector, repeat, scale, with_benign_events
from queue_cluster import QueueCluster
from scenario import Outcome

QUEUE_FAULTS = {
    "stopped_consumer": ("killed", "paused"),
    "frozen_worker": ("mailer",),
    "slow_job": ("build_statement",),
    "failing_job": ("send_receipt",),
    "retried_message": ("send_receipt",),
    "dead_broker": ("broker",),
}
REASON_PATTERNS = {
    "stopped_consumer": r"(?i)consumed nothing|no consumer|\bstopped|\bdown\b",
    "slow_job": r"build_statement",
    "failing_job": r"TemplateError|receipt template",
    "retried_message": r"(?i)\bretr(y|ie)|redeliver|every delivery|AddressError",
    "dead_broker": r"(?i)refused|unreachable|unavailable|\bdown\b",
}
"""The reason of a frozen worker is its instance."""

TRUE_REASONS = {
    "failing_job": [r"mailer\.py"],
    "retried_message": [r"no valid address"],
    "dead_broker": [
        r"(?i)broker|kombu|ConnectionError|OperationalError|connection.*(lost|closed)"
    ],
}
"""What a report may also state, although it does not suffice as the reason."""

INVALID_ORDER_ID = 1_000_000
ID_PREFIX_CHARS = 8
"""A summary may shorten the id of an instance."""
BURST_SIZE = 12
"""Enough messages for both workers to prefetch their limit of four."""
PREFETCH_S = 1
POLL_S = 0.2


def plan_queue_faults(seed: int, fault_count: int) -> list[Event]:
    """Return faults of the queue that alternate with benign events."""
    return with_benign_events(QUEUE_FAULTS, seed, fault_count)


class QueueInjector(Injector):
    """An `Injector` that also has a method for each of `QUEUE_FAULTS`."""

    _cluster: QueueCluster

    def frozen_worker(self, event: Event) -> None:
        cluster = self._cluster
        name = cluster.active["mailer"][0]
        text = f"{name}, one of two workers, is frozen while it holds messages."
        with self._label(event, text, "mailer") as label:
            label["reason"] = (
                rf"\b{name}\b|{cluster.instance_id(name)[:ID_PREFIX_CHARS]}"
            )
            # An idle worker holds nothing. One that is busy prefetches messages.
            cluster.configure([name], delay_ms=2000 * PREFETCH_S)
            # Each has its own trace, so that sampling does not drop them together.
            for order_id in range(BURST_SIZE):
                self._post(f"/receipts/{order_id}")
            time.sleep(PREFETCH_S)
            cluster.configure([name], delay_ms=0)
            self._pause([name], event.duration_s)

    def slow_job(self, event: Event) -> None:
        cluster, job_s = self._cluster, scale(event, 10, 20)
        count = len(cluster.active["mailer"])

        def occupy_workers() -> None:
            start_s = time.time()
            self._post(f"/statements?count={count}&duration_s={job_s}")
            time.sleep(job_s)
            while cluster.unfinished_jobs(start_s, math.inf):
                cluster.check()
                time.sleep(POLL_S)

        text = f"Statements occupy all workers for {job_s} s at a time."
        with self._label(event, text, "mailer"):
            repeat(event, occupy_workers)
            self._drain_queue()

    def failing_job(self, event: Event) -> None:
        percent = scale(event, 50, 100)
        text = f"{percent} % of the receipts raise TemplateError, and are not retried."
        self._set(event, text, "mailer", error_percent=percent)

    def retried_message(self, event: Event) -> None:
        cluster, retry_ms = self._cluster, scale(event, 2000, 500)
        names = cluster.active["mailer"]
        text = f"One receipt is retried every {retry_ms} ms, and finally given up."
        with self._label(event, text, "mailer"):
            cluster.configure(names, invalid_order=INVALID_ORDER_ID, retry_ms=retry_ms)
            self._post(f"/receipts/{INVALID_ORDER_ID}")
            time.sleep(event.duration_s)
            cluster.configure(names, retry_ms=0)
            time.sleep(retry_ms / 1000)

    def dead_broker(self, event: Event) -> None:
        with self._label(event, "The broker is killed.", event.target):
            self._kill([event.target], event.duration_s)
            # The workers reconnect after a backoff. Until then, this message waits.
            self._post("/receipts?count=1")
            self._drain_queue()

    def count_losses(self, outcomes: list[Outcome]) -> None:
        super().count_losses(outcomes)
        for label in self.labels["incidents"]:
            lost = self._cluster.unfinished_jobs(label["start"], label["end"])
            label |= {"lost_jobs": lost, "failed": label["failed"] + lost}

    @contextmanager
    def _label(self, event: Event, text: str, cause: str = "") -> Iterator[dict]:
        with super()._label(event, text, cause) as label:
            if event.kind in REASON_PATTERNS:
                label["reason"] = REASON_PATTERNS[event.kind]
            if event.kind in TRUE_REASONS:
                label["true_reasons"] = TRUE_REASONS[event.kind]
            yield label

    def _pattern(self, cause: str) -> str:
        if cause == self._cluster.broker:
            # The cache is a Redis too, so a name with another port is wrong.
            return rf"broker|^redis$|:{self._cluster.ports[cause]}\b"
        return super()._pattern(cause)
