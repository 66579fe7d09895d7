"""Service identity: ``service.namespace`` and ``service.name``, within an environment."""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from zerostate.stack.otlp import Resource, service_name

NAMESPACE_KEY: Final = "service.namespace"

ENVIRONMENT_KEYS: Final = ("deployment.environment.name", "deployment.environment")
"""Resource attributes that name the environment; the second is the deprecated one."""


class Service(NamedTuple):
    """A service. Missing parts are empty; `environment` is a filter, not an identity."""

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
        """``namespace/name``, or ``/name`` without a namespace."""
        return f"{self.namespace}/{self.name}"


def plain_names(service: str) -> tuple[str, ...]:
    """Return the values of ``service.name`` that a plain or qualified name can denote."""
    suffixes = (service[at + 1 :] for at, char in enumerate(service) if char == "/")
    return service, *suffixes


def display_names(
    services: Iterable[Service], requested: str | None = None
) -> dict[Service, str]:
    """Name each service, qualifying it if its name collides or if it was `requested` so."""
    distinct = set(services)
    namespaces = Counter(name for name, _ in {service[:2] for service in distinct})
    return {
        service: service.qualified_name
        if namespaces[service.name] > 1 or service.qualified_name == requested
        else service.name
        for service in distinct
    }
