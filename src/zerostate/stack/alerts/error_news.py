"""Notifications about error groups that are new in an environment, or that have returned."""

import asyncio
import math
from dataclasses import replace
from typing import Final, final

from zerostate.errors import StoreUnavailableError
from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.explained_errors import covers, describe
from zerostate.stack.alerts.news import Announcer, Check, pending
from zerostate.stack.alerts.notifications import (
    ERROR_GROUP,
    NAME_LABEL,
    Notification,
    in_environment,
)
from zerostate.stack.alerts.states import RESOLVED_RETENTION_NS, Alert, State
from zerostate.stack.error_groups.schemas import ErrorGroup
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Reader
from zerostate.trace_analysis.incidents.lifecycle.incident import short_hash
from zerostate.units import NS_PER_S

HOLD_NS: Final = 45 * NS_PER_S
"""How long an error waits for an incident that explains it."""

_AROUND_NS: Final = 600 * NS_PER_S
"""The time around an occurrence from which its group is described."""

_MAX_WINDOWS: Final = 10
"""Maximum number of searches in a check. The other errors wait for the next one."""


@final
class ErrorNews:
    """Tracks each appearance of a group, by hashes and times.

    It is pending for `HOLD_NS`, and then resolved: with `Alert.fired_ns` if it needs no
    further notification, or without if an incident explained it or it exceeded the rate
    limit, until it recurs.
    """

    def __init__(
        self,
        reader: Reader,
        errors: ErrorTriage,
        incidents: IncidentListing,
        announcer: Announcer,
    ) -> None:
        self._reader, self._errors, self._incidents = reader, errors, incidents
        self._announcer = announcer

    async def check(self, before: Alerts, check: Check) -> Alerts:
        # Until the past has been searched, every error would seem new.
        history = self._errors.history
        if not (
            await history.is_ready(waits=False) or await history.catch_up(math.inf)
        ):
            raise StoreUnavailableError("the history of errors cannot be updated")
        now_ns, after = check.now_ns, {}
        for key, alert in before.items():
            if "/" not in key:
                # Release 0.3.0 tracked groups by their ids alone.
                key = _key(key, "", 0)  # noqa: PLW2901  # the same entry
            if alert.state is State.PENDING:
                after[key] = alert
            elif now_ns - alert.since_ns < RESOLVED_RETENTION_NS:
                after[key] = await self._recurred(key, alert, now_ns)
        former_ids = await asyncio.to_thread(history.table.former_ids)
        for each in await self._errors.appearances(check.since_ns):
            key = _key(each.group_id, each.environment, each.regressed_ns)
            labels = {NAME_LABEL: ERROR_GROUP, "id": each.group_id}
            text = {"kind": "regressed" if each.regressed_ns else "new"}
            for former in former_ids.get(each.group_id, ()):
                # An earlier release may have dealt with this appearance under another id.
                known = after.get(_key(former, each.environment, each.regressed_ns))
                if known and (each.regressed_ns or known.since_ns >= each.at_ns):
                    after.setdefault(key, replace(known, labels=labels))
            after.setdefault(key, pending(labels, text, each.at_ns, now_ns))
        await self._report_due(after, check)
        return after

    async def _report_due(self, after: dict[str, Alert], check: Check) -> None:
        windows: dict[tuple[str, int], dict[str, ErrorGroup]] = {}
        drafts: list[tuple[str, Notification]] = []
        for key, alert in after.items():
            is_due = check.now_ns - alert.since_ns >= HOLD_NS
            if alert.state is State.PENDING and is_due and len(windows) < _MAX_WINDOWS:
                draft = replace(check, queue=[])
                after[key] = await self._report(key, alert, draft, windows)
                drafts += [(key, notification) for notification in draft.queue]
        # Admit them last, so that a check that fails does not use up the limit.
        for key, notification in drafts:
            if self._announcer.admit(notification.labels, check):
                check.queue.append(notification)
            elif not self._announcer.is_silenced(notification.labels):
                after[key] = replace(after[key], fired_ns=0)

    async def erase(self, before: Alerts, check: Check) -> Alerts:  # noqa: ARG002  # a `Topic`
        return {
            key: replace(
                alert,
                labels={NAME_LABEL: ERROR_GROUP, "id": alert.labels["id"]},
                annotations={"kind": alert.annotations["kind"]},
            )
            for key, alert in before.items()
        }

    async def _last_occurrence(self, key: str) -> tuple[str, int] | None:
        """Return the environment of an appearance and its latest time, if it is still stored."""
        group_id, hashed, _ = key.split("/")
        for each in await self._errors.environments(group_id):
            if short_hash(each["environment"], "") == hashed:
                return each["environment"], int(each["lastSeenUnixNano"])
        return None

    async def _recurred(self, key: str, alert: Alert, now_ns: int) -> Alert:
        last = None if alert.fired_ns else await self._last_occurrence(key)
        if last is None or last[1] <= alert.seen_ns:
            return alert
        return replace(alert, state=State.PENDING, since_ns=now_ns, seen_ns=last[1])

    async def _report(
        self,
        key: str,
        alert: Alert,
        check: Check,
        windows: dict[tuple[str, int], dict[str, ErrorGroup]],
    ) -> Alert:
        now_ns, at_ns, kind = check.now_ns, alert.seen_ns, alert.annotations["kind"]
        explained = replace(alert, state=State.RESOLVED, since_ns=now_ns)
        finished = replace(explained, fired_ns=now_ns)
        if (last := await self._last_occurrence(key)) is None:
            return finished
        place = environment, period = last[0], at_ns // _AROUND_NS
        times_ns = (period - 1) * _AROUND_NS, (period + 2) * _AROUND_NS
        if place not in windows:
            window = await Window.load(self._reader, times_ns, environment)
            groups = (await self._errors.groups(window, waits=False)).body["groups"]
            windows[place] = {each["id"]: each for each in groups}
        group = windows[place].get(alert.labels["id"])
        if group is None or group["status"] in ("ignored", "resolved"):
            return finished
        if kind == "new" and group["impact"] in ("handled", "background"):
            return finished
        if "incidents" in check.topics:
            found = await self._incidents.incidents(
                times_ns, environment=environment, waits=False
            )
            if any(
                covers(each, environment, group["service"], at_ns)
                for each in found["incidents"]
            ):
                return explained
        labels = {**alert.labels, "service": group["service"]}
        labels |= {"environment": environment} if environment else {}
        former = ({**labels, "id": each} for each in group.get("formerIds", ()))
        if any(map(self._announcer.is_silenced, former)):
            return finished
        lead = "New error" if kind == "new" else "Returning error"
        summary = f"{lead}{in_environment(environment)}: {describe(group)}"
        text = self._announcer.annotations(summary, f"/errors?group={group['id']}")
        check.queue.append(
            Notification("firing", labels, text | {"kind": kind}, now_ns)
        )
        return finished


def _key(group_id: str, environment: str, regressed_ns: int) -> str:
    return f"{group_id}/{short_hash(environment, '')}/{regressed_ns}"
