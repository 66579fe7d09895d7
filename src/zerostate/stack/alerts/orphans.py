"""Detection of alerts whose label values came from spans that have been deleted."""

import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import TypeVar

from zerostate.errors import QueryDeadlineError
from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.expression import grouping, label_name, label_strings
from zerostate.stack.alerts.identity import restored_labels
from zerostate.stack.alerts.label_hashes import series_key, value_identity
from zerostate.stack.alerts.measurement import SILENCE_NS
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.alerts.rules import Group, Rule, RulesFile
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.traceql.syntax import SeriesExpression

_Key = TypeVar("_Key")


async def orphaned_alerts(
    group: Group, rule: Rule, alerts: Alerts, reader: Reader
) -> set[str]:
    """Return the keys of the alerts whose group has no spans in the window that raised them.

    Raises:
        QueryDeadlineError: A query timed out.
    """
    sources = {key: (alert.seen_ns, json.loads(key)) for key, alert in alerts.items()}
    return await _orphans(group, rule, sources, reader)


async def orphaned_notifications(
    state: AlertStateStore, rules: RulesFile, reader_of: Callable[[Rule], Reader]
) -> list[int]:
    """Return the queued notifications about past alerts whose spans may be deleted.

    Raises:
        QueryDeadlineError: A query timed out.
    """
    known = {
        series_key(alert.labels)
        for alerts in state.alerts.values()
        for alert in alerts.values()
    }
    orphans = {
        number: notification
        for number, notification in list(state.notifications.items())
        if series_key(notification.labels) not in known
    }
    for group, rule in rules.rules():
        for number in await _unaffected(group, rule, orphans, reader_of(rule)):
            del orphans[number]
    return list(orphans)


async def _unaffected(
    group: Group, rule: Rule, notifications: Mapping[int, Notification], reader: Reader
) -> set[int]:
    """Return the notifications of `rule` whose group has spans in the window that fired it."""
    sources = {
        number: (notification.starts_ns, restored_labels(rule, notification.labels))
        for number, notification in notifications.items()
        if notification.name == rule.name
    }
    return sources.keys() - await _orphans(group, rule, sources, reader)


async def _orphans(
    group: Group,
    rule: Rule,
    sources: Mapping[_Key, tuple[int, dict[str, str]]],
    reader: Reader,
) -> set[_Key]:
    """Return the keys whose labels no span has in the evaluation at the given time."""
    leaves = [
        leaf for leaf in dict.fromkeys(rule.expression.leaves()) if grouping(leaf)
    ]
    range_ns = rule.range_ns + SILENCE_NS * rule.expression.holds_for_silent_group()
    by_window: defaultdict[int, dict[_Key, dict[str, str]]] = defaultdict(dict)
    for key, (time_ns, labels) in sources.items():
        if leaves and labels:
            by_window[time_ns - group.offset_ns][key] = labels
    orphans: set[_Key] = set()
    for end_ns, candidates in by_window.items():
        keys = set(candidates)
        for leaf in leaves:
            for names, stored in (
                await _groups(reader, leaf, end_ns, range_ns)
            ).items():
                keys = {k for k in keys if _values(candidates[k], names) not in stored}
        orphans |= keys
    return orphans


async def _groups(
    reader: Reader, leaf: SeriesExpression, end_ns: int, range_ns: int
) -> dict[tuple[str, ...], set[tuple[str | None, ...]]]:
    """Return the label values of the groups with spans, by their label names."""
    query = SeriesQuery(
        metrics=leaf,
        start_ns=max(0, end_ns - range_ns),
        end_ns=end_ns,
        step_ns=range_ns,
        by_end=True,
    )
    page = await reader.series(query)
    if page.is_partial:
        raise QueryDeadlineError("the query for the spans of an alert timed out")
    groups = defaultdict(set)
    for series in page.series:
        labels = series.labels[: len(grouping(leaf))]
        names = tuple(label_name(name) for name, _ in labels)
        groups[names].add(_values(label_strings(labels), names))
    return groups


def _values(labels: dict[str, str], names: tuple[str, ...]) -> tuple[str | None, ...]:
    return tuple(
        value_identity(labels[name]) if name in labels else None for name in names
    )
