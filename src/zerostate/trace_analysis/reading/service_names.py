"""The identity of a service: its attributes, its spellings, and the spans that they select.

A display name has the namespace only where names collide. A stored name has it whenever
there is one, so that it does not depend on other services.
"""

import json
from collections import Counter
from collections.abc import Iterable
from typing import Final

NAMESPACE_KEY: Final = "service.namespace"

ENVIRONMENT_KEYS: Final = ("deployment.environment.name", "deployment.environment")
"""Resource attributes for the deployment environment: the current key, then the deprecated key."""


def qualified_name(name: str, namespace: str) -> str:
    """Return ``namespace/name``, or ``/name`` without a namespace."""
    return f"{namespace}/{name}"


def service_names(services: Iterable[tuple[str, str]]) -> dict[tuple[str, str], str]:
    """Return the display name of each (name, namespace) pair."""
    distinct = set(services)
    namespaces = Counter(name for name, _ in distinct)
    return {
        (name, namespace): qualified_name(name, namespace)
        if namespaces[name] > 1
        else name
        for name, namespace in distinct
    }


def stored_name(name: str, namespace: str) -> str:
    """Return the name under which the series and changes of a service are stored."""
    return qualified_name(name, namespace) if namespace else name


def selects(spelling: str, name: str, namespace: str) -> bool:
    """Return whether a filter matches a service. An empty filter matches all."""
    return spelling in ("", name, qualified_name(name, namespace))


def denotes(spelling: str, stored: str) -> bool:
    """Return whether a plain or qualified name can refer to a stored name."""
    is_plain_form = stored.endswith(f"/{spelling}") and "://" not in stored
    return is_plain_form or spelling in (stored, qualified_name(stored, ""))


def service_condition(name: str, namespace: str | None) -> str:
    """Return the TraceQL condition for a service. None stands for every namespace."""
    named = _equals("service.name", name)
    if namespace is None:
        return named
    in_namespace = _equals(NAMESPACE_KEY, namespace)
    if not namespace:
        in_namespace = f"({in_namespace} || resource.{NAMESPACE_KEY} = nil)"
    return f"{named} && {in_namespace}"


def spelling_condition(spelling: str) -> str:
    """Return the TraceQL condition for a plain or qualified name."""
    choices = [service_condition(spelling, None)]
    # Either part may contain slashes too, so each one is a possible separator.
    choices += (
        f"({service_condition(spelling[at + 1 :], spelling[:at])})"
        for at, char in enumerate(spelling)
        if char == "/"
    )
    return f"({' || '.join(choices)})"


def environment_condition(environment: str) -> str:
    """Return the TraceQL condition for an environment, or nothing for all environments."""
    choices = (_equals(key, environment) for key in ENVIRONMENT_KEYS)
    return f"({' || '.join(choices)})" if environment else ""


def _equals(key: str, value: str) -> str:
    return f"resource.{key} = {json.dumps(value, ensure_ascii=False)}"
