"""The known services, for converting between their stored names and their display names."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple, final

from zerostate.trace_analysis.labels.peer_names import displayed_peer
from zerostate.trace_analysis.reading.service_names import qualified_name, stored_name

_NEARBY_S: Final = 3_600
"""A service competes for its name for this long before its first request and after its last."""

_MAX_PEERS: Final = 1_024
"""Names of peers that are retained. A job uses at most 64 workers."""


class Lifetime(NamedTuple):
    """A service, and the times of its first and last known requests."""

    environment: str
    name: str
    namespace: str
    first_s: float
    last_s: float

    def is_near(self, at_s: float) -> bool:
        return self.first_s - _NEARBY_S <= at_s <= self.last_s + _NEARBY_S


@final
class ServiceDirectory:
    """An immutable set of services. Unknown names, such as addresses, are never converted."""

    def __init__(
        self, lifetimes: Iterable[Lifetime] = (), peers: Mapping[str, str] | None = None
    ) -> None:
        """`peers` has the names of the task network's peers, by id."""
        self.peers: Final = peers or {}
        self._by_stored_name: dict[tuple[str, str], Lifetime] = {}
        for each in lifetimes:
            key = each.environment, stored_name(each.name, each.namespace)
            known = self._by_stored_name.get(key, each)
            self._by_stored_name[key] = each._replace(
                first_s=min(each.first_s, known.first_s),
                last_s=max(each.last_s, known.last_s),
            )
        self._by_spelling = defaultdict[str, list[Lifetime]](list)
        for each in self._by_stored_name.values():
            self._by_spelling[each.name].append(each)
            self._by_spelling[qualified_name(each.name, each.namespace)].append(each)

    @property
    def names(self) -> set[str]:
        """The plain and the qualified names."""
        return set(self._by_spelling)

    @property
    def environments(self) -> set[str]:
        return {environment for environment, _ in self._by_stored_name}

    def extended(self, lifetimes: Iterable[Lifetime]) -> "ServiceDirectory":
        return ServiceDirectory(
            [*self._by_stored_name.values(), *lifetimes], self.peers
        )

    def with_peers(self, peers: Mapping[str, str]) -> "ServiceDirectory":
        if peers.items() <= self.peers.items():
            return self
        newest = [*{**self.peers, **peers}.items()][-_MAX_PEERS:]
        return ServiceDirectory(self._by_stored_name.values(), dict(newest))

    def display_name(self, stored: str, environment: str, at_s: float) -> str:
        """Remove the namespace, unless the name was ambiguous in the environment at that time."""
        service = self._by_stored_name.get((environment, stored))
        if service is None:
            return displayed_peer(stored, self.peers)
        is_ambiguous = any(
            each != service and each.environment == environment and each.is_near(at_s)
            for each in self._by_spelling[service.name]
        )
        return stored if is_ambiguous else service.name

    def spellings(self, spelling: str, environment: str, at_s: float) -> set[str]:
        """Return the plain and the qualified name, or only `spelling` if that is ambiguous."""
        known = [
            each
            for each in self._by_spelling.get(spelling, ())
            if environment in ("", each.environment)
        ]
        nearby = [each for each in known if each.is_near(at_s)]
        services = {(each.name, each.namespace) for each in nearby or known}
        if len(services) != 1:
            return {spelling}
        [(name, namespace)] = services
        return {name, qualified_name(name, namespace)}
