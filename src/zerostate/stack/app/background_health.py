"""The state of periodic tasks and notifications, as ``/healthz`` and ``/metrics`` report it."""

from collections.abc import Iterator

from prometheus_client import Metric

from zerostate.stack.alerts import Alerting
from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.api.prometheus.exposition import counter, unsuffixed
from zerostate.stack.server.periodic import PERIODIC


def background_warnings(alerting: Alerting | None) -> dict[str, str]:
    warnings = {
        each.name: f"the periodic task {each.name} fails: {each.problem}"
        for each in PERIODIC.tasks
        if each.problem
    }
    if alerting is None:
        return warnings
    # The details quote receivers, files and variables, and this endpoint needs no token.
    for channel in alerting.sender.channels:
        if channel.problem:
            name = channel.destination.name
            warnings[name] = (
                f"notifications cannot be delivered to {name}: {channel.summary}"
            )
    if alerting.watched.problem:
        warnings["rules"] = (
            "the alerts file is invalid, so its previous version applies"
        )
    saved_problem = alerting.watched.saved.problem if alerting.watched.saved else ""
    if saved_problem:
        warnings["saved_destinations"] = "the file of saved destinations is unreadable"
    if set(alerting.watched.rules.warnings) - {saved_problem}:
        warnings["destinations"] = (
            "a destination of notifications, or its secret, is empty"
        )
    if unrouted := alerting.unrouted.warning():
        warnings["unrouted"] = unrouted
    return warnings


def service_warnings(service: AlertingService) -> dict[str, str]:
    saved = service.saved
    if not (service.problem and (saved.destinations or saved.problem)):
        return {}
    # The problem quotes a path, and this endpoint needs no token.
    return {
        "notifications": "this stack sends no notifications, because it cannot open "
        "the alert state; another stack may be using it"
    }


def background_families(alerting: Alerting | None) -> Iterator[Metric]:
    yield from _task_families()
    if alerting:
        yield from _notification_families(alerting)


def _task_families() -> Iterator[Metric]:
    prefix = "zerostate_periodic_task"
    # A processor that several pipelines use has a task in each. The stalest one is shown.
    tasks = {e.name: e for e in sorted(PERIODIC.tasks, key=lambda e: -e.success_s)}

    def rows(field: str) -> list[tuple[dict[str, str], float]]:
        return [({"task": name}, getattr(tasks[name], field)) for name in sorted(tasks)]

    for field, help_text in (
        ("runs", "Runs of a periodic task."),
        ("failures", "Runs of a periodic task that failed."),
    ):
        yield counter(f"{prefix}_{field}", help_text, rows(field))
    for name, field, help_text in (
        ("duration_seconds", "duration_s", "Duration of the last run."),
        (
            "last_success_timestamp_seconds",
            "success_s",
            "End of the last successful run, or else the start of the task.",
        ),
    ):
        yield from unsuffixed("gauge", f"{prefix}_{name}", help_text, rows(field))


def _notification_families(alerting: Alerting) -> Iterator[Metric]:
    prefix, sender = "zerostate_notifications", alerting.sender
    channels = [({"destination": e.destination.name}, e) for e in sender.channels]
    for name, help_text in (
        ("sent", "Notifications that a destination accepted."),
        ("failed", "Requests to a destination that failed."),
        ("dropped", "Notifications that a destination kept rejecting."),
    ):
        rows = [(labels, each.counts[name]) for labels, each in channels]
        yield counter(f"{prefix}_{name}", help_text, rows)
    yield counter(
        f"{prefix}_overflow",
        "Notifications that were dropped because the queue was full.",
        [({}, alerting.state_store.overflow)],
    )
    yield counter(
        f"{prefix}_discarded",
        "Notifications that were dropped because their saved destination was removed.",
        [({}, sender.discarded)],
    )
    yield from unsuffixed(
        "gauge",
        f"{prefix}_waiting",
        "Queued notifications, including silenced ones.",
        [(labels, len(sender.waiting(e.destination))) for labels, e in channels],
    )
    yield from unsuffixed(
        "gauge",
        f"{prefix}_failing",
        "1 if the last attempt to deliver to a destination failed.",
        [(labels, 1 if each.problem else 0) for labels, each in channels],
    )
