"""The hint that a silence matches nothing, as after a typing error.

Such a silence is still accepted, because it may be for a service or a rule yet to come.
"""

from collections.abc import Collection, Iterable, Mapping
from difflib import get_close_matches
from typing import Final

from zerostate.stack.alerts import notifications
from zerostate.stack.alerts.label_hashes import label_aliases
from zerostate.stack.alerts.notifications import NAME_LABEL
from zerostate.stack.alerts.rules import Rule
from zerostate.trace_analysis.labels.service_directory import ServiceDirectory

_OWN_LABELS: Final = (NAME_LABEL, "id", "cause", "service", "environment", "series_id")

_OWN_ALERTS: Final = (
    notifications.INCIDENT,
    notifications.ERROR_GROUP,
    notifications.EVALUATION,
    notifications.EXPORT,
    notifications.LIMIT,
    notifications.STORAGE,
)

_SERVICE_LABELS: Final = label_aliases("resource.service.name")

_PATTERN_CHARACTERS: Final = frozenset(",|*")

_EXACT: Final = "Values must match exactly, so add one silence for each."


def mismatch_hint(
    labels: Mapping[str, str], rules: Collection[Rule], services: ServiceDirectory
) -> str:
    """Return why no known notification can have `labels`, or an empty string."""
    fixed = {pair for rule in rules for pair in rule.expression.labels}
    fixed.update((name, value.text) for rule in rules for name, value in rule.labels)
    names = {*_OWN_LABELS, *(name for name, _ in fixed)}
    names.update(*(rule.expression.label_names for rule in rules))
    names.update(*map(label_aliases, tuple(names)))
    known: dict[str, Collection[str]] = {
        NAME_LABEL: {*_OWN_ALERTS, *(rule.name for rule in rules)},
        "environment": services.environments,
        **dict.fromkeys(_SERVICE_LABELS, services.names),
    }
    for name, value in labels.items():
        if name.removeprefix("exported_") not in names:
            return _hint(f"no notification has the label {name!r}", name, names)
        if name in known and value not in known[name] and (name, value) not in fixed:
            return _hint(f"no known {name} is {value!r}", value, known[name])
    return ""


def _hint(reason: str, text: str, choices: Iterable[str]) -> str:
    hint = f"This silence matches nothing so far: {reason}."
    if _PATTERN_CHARACTERS.intersection(text):
        return f"{hint} {_EXACT}"
    similar = get_close_matches(text, choices, n=1)
    return f"{hint} Did you mean {similar[0]!r}?" if similar else hint
