"""The alert that the stack itself cannot store spans, as on a full disk."""

import os
import socket
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.news import pending
from zerostate.stack.alerts.notifications import NAME_LABEL, STORAGE
from zerostate.stack.alerts.states import State, on_condition_false
from zerostate.stack.collector.health import FULL_DISK
from zerostate.units import NS_PER_S

_HOLD_NS: Final = 15 * NS_PER_S
"""How long the problem must be seen, with only shorter pauses. Exporters retry a shorter refusal."""

_MAX_STEP_NS: Final = 5 * NS_PER_S
"""The most that one check adds to that time, which is the usual interval of the checks."""

_CALM_NS: Final = 300 * NS_PER_S
"""The time without the problem that ends the alert. Retention frees a full disk only briefly."""


def storage_alerts(
    before: Alerts, problem: str, directory: Path, now_ns: int
) -> Alerts:
    """Return the alert, if any, after a check. `problem` is empty if there is none."""
    alert = before.get(STORAGE)
    if not problem:
        calm_ns = _CALM_NS if alert and alert.state is State.FIRING else _HOLD_NS
        if alert and now_ns - alert.seen_ns >= calm_ns:
            alert = on_condition_false(alert, now_ns)
        return {STORAGE: alert} if alert else {}
    if alert is None or not alert.is_active:
        labels = {NAME_LABEL: STORAGE, "host": socket.gethostname()}
        return {STORAGE: pending(labels, {}, now_ns, now_ns)}
    held_ns = alert.held_ns + min(max(0, now_ns - alert.seen_ns), _MAX_STEP_NS)
    alert = replace(alert, seen_ns=now_ns, held_ns=held_ns)
    if alert.state is State.PENDING and held_ns >= _HOLD_NS:
        text = {"summary": _summary(problem, directory.resolve())}
        alert = replace(
            alert,
            state=State.FIRING,
            since_ns=now_ns,
            fired_ns=now_ns,
            annotations=text,
        )
    return {STORAGE: alert}


def _summary(problem: str, directory: Path) -> str:
    if problem == FULL_DISK:
        mounts = filter(os.path.ismount, (directory, *directory.parents))
        problem = (
            f"the disk at {next(mounts, directory)} is full. Free some space for "
            f"{directory}, or lower --max-disk"
        )
    return (
        f"The stack cannot store spans, so it cannot report faults of your services: "
        f"{problem}."
    )
