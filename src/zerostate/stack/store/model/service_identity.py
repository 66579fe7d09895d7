"""Service identity: ``service.namespace`` and ``service.name``, within an environment."""

from collections.abc import Iterable
from typing import NamedTuple

from zerostate.stack.otlp import Resource, service_name
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    qualified_name,
    service_names,
)


class Service(NamedTuple):
    """A service identity. Missing parts are empty, and `environment` is used only for filtering."""

    name: str
    namespace: str = ""
    environment: str = ""

    @classmethod
    def of(cls, resource: Resource) -> "Service":
        # Reversed, so that the first of duplicate keys wins.
        strings = {
            key: value
            for key, value in reversed(resource.attributes)
            if isinstance(value, str) and value
        }
        environment = next((strings[k] for k in ENVIRONMENT_KEYS if k in strings), "")
        return cls(service_name(resource), strings.get(NAMESPACE_KEY, ""), environment)

    @property
    def qualified_name(self) -> str:
        return qualified_name(self.name, self.namespace)


def plain_names(service: str) -> tuple[str, ...]:
    """Return the values of ``service.name`` that a plain or qualified name can denote."""
    suffixes = (service[at + 1 :] for at, char in enumerate(service) if char == "/")
    return service, *suffixes


def display_names(
    services: Iterable[Service], requested: str | None = None
) -> dict[Service, str]:
    """Return display names, qualified on a name collision or if `requested` in qualified form."""
    distinct = set(services)
    names = service_names(service[:2] for service in distinct)
    return {
        service: requested
        if service.qualified_name == requested
        else names[service[:2]]
        for service in distinct
    }
