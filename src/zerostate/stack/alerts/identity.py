"""The labels that keep the alerts of different series apart at their receivers.

A receiver identifies an alert by its labels. Labels are added only to an alert that would
be confused with another, and never while it fires.
"""

import hashlib
from collections import Counter
from collections.abc import Container, Iterable, Mapping
from dataclasses import replace
from itertools import count
from typing import Final

from zerostate.stack.alerts.masking import masked_values
from zerostate.stack.alerts.notifications import (
    NAME_LABEL,
    Notification,
    classic_name,
    with_classic_names,
)
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.alerts.states import Alert, State

_PREFIX: Final = "exported_"
"""Prometheus's prefix for a label whose name is taken."""

_ID_LABEL: Final = "series_id"


def distinguished(
    rule: Rule,
    before: Mapping[str, Alert],
    after: Mapping[str, Alert],
    others: Iterable[Alert],
    measured: Mapping[str, Mapping[str, str]],
) -> dict[str, Alert]:
    """Return the alerts in `after` that need other labels to be unique, with those labels.

    An alert that fires in `before` occupies its labels even if it resolves in `after`,
    because its resolution may be sent last. So do the firing alerts of `others`, which
    belong to other rules. `measured` has the labels of the series whose condition holds.
    """
    firing = {key: each for key, each in before.items() if each.state is State.FIRING}
    new = [key for key in measured if key not in firing]
    if not new:
        return {}
    exported, id_label = _added_names(rule)
    added = {*exported.values(), id_label}

    def plain(labels: Mapping[str, str]) -> dict[str, str]:
        return {name: text for name, text in labels.items() if name not in added}

    taken = [
        each.labels
        for each in (*firing.values(), *others)
        if each.state is State.FIRING and each.labels.get(NAME_LABEL) == rule.name
    ]
    labels = {key: plain(after[key].labels) for key in new}
    for key in _colliding(labels, map(plain, taken)):
        series = measured[key]
        labels[key] |= {to: series[n] for n, to in exported.items() if n in series}
    used_ids = {each[id_label] for each in taken if id_label in each}
    for key in _colliding(labels, taken):
        labels[key][id_label] = _series_id(rule, key, measured[key], used_ids)
        used_ids.add(labels[key][id_label])
    return {
        key: replace(after[key], labels=own)
        for key, own in labels.items()
        if own != after[key].labels
    }


def restored_labels(rule: Rule, labels: Mapping[str, str]) -> dict[str, str]:
    """Return an alert's labels with the exported values under their original names."""
    exported, _ = _added_names(rule)
    return {**labels, **{n: labels[to] for n, to in exported.items() if to in labels}}


def other_alerts(
    alerts: Mapping[str, Mapping[str, Alert]], rule_id: str
) -> Iterable[Alert]:
    """Return the alerts of all rules but one, given the alerts by rule id."""
    rules = [own for key, own in list(alerts.items()) if key != rule_id]
    return (alert for own in rules for alert in own.values())


def without_early_resolutions(
    notifications: Iterable[Notification], *alerts: Iterable[Alert]
) -> list[Notification]:
    """Omit the resolutions that would also end one of `alerts` at a receiver.

    Alerts that fired under release 0.4.0 or earlier may share their labels.
    """
    firing = {
        frozenset(masked_values(each.labels).items())
        for own in alerts
        for each in own
        if each.state is State.FIRING
    }
    return [
        each
        for each in notifications
        if each.status == "firing"
        or each.is_news
        or frozenset(masked_values(each.labels).items()) not in firing
    ]


def _series_id(
    rule: Rule, key: str, series: Mapping[str, str], used_ids: Container[str]
) -> str:
    """Return a hash of the series, or a number if a hash would let a receiver guess a secret."""
    if masked_values(series) == series:
        return hashlib.sha256(f"{rule.id}{key}".encode()).hexdigest()[:16]
    return next(str(number) for number in count(1) if str(number) not in used_ids)


def _added_names(rule: Rule) -> tuple[dict[str, str], str]:
    """Return a free name for each series label that can be overwritten, and for the id."""
    grouped = sorted(rule.expression.label_names)
    uses = Counter(map(classic_name, (*grouped, *dict(rule.labels), NAME_LABEL)))

    def free(name: str) -> str:
        while classic_name(name) in uses:
            name = _PREFIX + name
        uses[classic_name(name)] = 1
        return name

    exported = {name: free(name) for name in grouped if uses[classic_name(name)] > 1}
    return exported, free(_ID_LABEL)


def _colliding(
    labels: Mapping[str, Mapping[str, str]], taken: Iterable[Mapping[str, str]]
) -> list[str]:
    """Return the keys whose labels occur twice at a webhook or at Alertmanager."""
    colliding: set[str] = set()
    everything = [masked_values(each) for each in (*labels.values(), *taken)]
    for convert in (dict, with_classic_names):
        identities = [frozenset(convert(each).items()) for each in everything]
        counts = Counter(identities)
        pairs = zip(labels, identities, strict=False)
        colliding |= {key for key, identity in pairs if counts[identity] > 1}
    return sorted(colliding)
