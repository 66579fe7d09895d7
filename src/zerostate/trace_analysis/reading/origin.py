"""The process that recorded a span, as its resource describes it."""

from collections.abc import Mapping
from typing import Final, NamedTuple, Self

from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    stored_name,
)
from zerostate.trace_analysis.reading.tables.conventions import first_of

ORIGIN_KEYS: Final = {
    "namespace": (NAMESPACE_KEY,),
    "environment": ENVIRONMENT_KEYS,
    "version": ("service.version", "vcs.ref.head.revision"),
    "instance": ("k8s.pod.name", "service.instance.id"),
    "host": ("k8s.node.name", "host.name"),
    "zone": ("cloud.availability_zone",),
    "process": ("service.instance.id", "container.id", "process.pid"),
    "revision": ("vcs.ref.head.revision", "vcs.repository.ref.revision"),
    "repository": ("vcs.repository.url.full",),
    "language": ("telemetry.sdk.language",),
    "peer": ("peer.id",),
    "reporter": ("zerostate.reported.by",),
    "kubernetes_namespace": ("k8s.namespace.name",),
}
"""The resource attributes of each field of `Origin`, in order of precedence."""


class Origin(NamedTuple):
    """The process that recorded a span.

    Attributes:
        service: The name, with its namespace if there is one. The peers of a network choose
            their own names, so their id takes the place of the namespace.
        reporter: The peer that returned its spans to a requester, which cannot verify them.
    """

    service: str
    name: str
    namespace: str
    environment: str
    version: str
    instance: str
    host: str
    zone: str
    process: str
    revision: str
    repository: str
    language: str = ""
    peer: str = ""
    reporter: str = ""
    kubernetes_namespace: str = ""

    @classmethod
    def of(cls, name: str, resource: Mapping[str, object]) -> Self:
        fields = {key: first_of(resource, each) for key, each in ORIGIN_KEYS.items()}
        # As in span metrics, only strings identify a service.
        strings = {
            key: value for key, value in resource.items() if isinstance(value, str)
        }
        for field in ("namespace", "environment"):
            fields[field] = first_of(strings, ORIGIN_KEYS[field])
        namespace = fields["peer"] or fields["namespace"]
        return cls(stored_name(name, namespace), name, **fields)
