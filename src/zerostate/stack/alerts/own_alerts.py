"""The alerts that the stack itself cannot store, evaluate or forward telemetry."""

import os
import socket
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.news import pending
from zerostate.stack.alerts.notifications import NAME_LABEL
from zerostate.stack.alerts.states import State, on_condition_false
from zerostate.stack.collector.health import FULL_DISK
from zerostate.units import NS_PER_S

_HOLD_NS: Final = 15 * NS_PER_S
"""How long the problem must be seen, with only shorter pauses. Exporters retry a shorter refusal."""

_MAX_STEP_NS: Final = 5 * NS_PER_S
"""The most that one check adds to that time, which is the usual interval of the checks."""

_CALM_NS: Final = 300 * NS_PER_S
"""The time without the problem that ends the alert. Retention frees a full disk only briefly."""


def own_alerts(name: str, before: Alerts, summary: str, now_ns: int) -> Alerts:
    """Return the alert, if any, after a check. `summary` is empty if there is no problem."""
    alert = before.get(name)
    if not summary:
        calm_ns = _CALM_NS if alert and alert.state is State.FIRING else _HOLD_NS
        if alert and now_ns - alert.seen_ns >= calm_ns:
            alert = on_condition_false(alert, now_ns)
        return {name: alert} if alert else {}
    if alert is None or not alert.is_active:
        labels = {NAME_LABEL: name, "host": socket.gethostname()}
        return {name: pending(labels, {}, now_ns, now_ns)}
    held_ns = alert.held_ns + min(max(0, now_ns - alert.seen_ns), _MAX_STEP_NS)
    alert = replace(alert, seen_ns=now_ns, held_ns=held_ns)
    if alert.state is State.PENDING and held_ns >= _HOLD_NS:
        alert = replace(
            alert,
            state=State.FIRING,
            since_ns=now_ns,
            fired_ns=now_ns,
            annotations={"summary": summary},
        )
    return {name: alert}


def storage_summary(problem: str, directory: Path) -> str:
    if not problem:
        return ""
    if problem == FULL_DISK:
        directory = directory.resolve()
        mounts = filter(os.path.ismount, (directory, *directory.parents))
        problem = (
            f"the disk at {next(mounts, directory)} is full. Free some space for "
            f"{directory}, or lower --max-disk"
        )
    return (
        f"The stack cannot store spans, so it cannot report faults of your services: "
        f"{problem}."
    )


def export_summary(problem: str) -> str:
    return problem and f"The stack does not forward all telemetry: {problem}."


def evaluation_summary(problem: str) -> str:
    return problem and (
        f"The stack cannot evaluate spans, so it cannot report faults of your services: "
        f"{problem}."
    )
