"""Detection of services whose figures mix several Kubernetes namespaces."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, final

from zerostate.trace_analysis.incidents.shared.facts import listed
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.service_names import selects

_REMEMBERED_S: Final = 3_600
"""The notice ends this long after the last span that lacked a namespace was read."""


@final
class NameCollisions:
    """The Kubernetes namespaces of the services that have no ``service.namespace``."""

    def __init__(self) -> None:
        self._read_s: dict[tuple[str, str, str], float] = {}

    def observe(self, origins: Iterable[Origin], now_s: float) -> None:
        new = {
            (each.environment, each.name, each.kubernetes_namespace): now_s
            for each in origins
            if each.kubernetes_namespace and not each.namespace
        }
        self._read_s = self._recent(now_s) | new

    def forget(self) -> None:
        self._read_s = {}

    def notice(self, service: str, environment: str, now_s: float) -> str:
        """Describe the first selected service that is in several namespaces, if there is one."""
        namespaces = defaultdict[tuple[str, str], list[str]](list)
        for own_environment, name, namespace in sorted(self._recent(now_s)):
            if environment in ("", own_environment) and selects(service, name, ""):
                namespaces[own_environment, name].append(namespace)
        for (_, name), own in namespaces.items():
            if len(own) > 1:
                return (
                    f"The figures of {name} combine the Kubernetes namespaces {listed(own)}."
                    " To separate them, set service.namespace; see 'Requests' in the manual."
                )
        return ""

    def _recent(self, now_s: float) -> dict[tuple[str, str, str], float]:
        return {
            key: at_s
            for key, at_s in self._read_s.items()
            if at_s > now_s - _REMEMBERED_S
        }
