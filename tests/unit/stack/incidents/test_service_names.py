"""Incidents distinguish services of the same name, and spell each service in one way."""

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from kit.stack.incidents import causes
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS

_SHOP = {"service.namespace": "shop"}


def _error_logs():
    records = (
        text_record("cannot save", T0_NS + at * 10**9, severity_number=17)
        for at in range(300, 400, 2)
    )
    request = ExportLogsServiceRequest.FromString(log_request(*records, service="web"))
    attribute = request.resource_logs[0].resource.attributes.add(
        key="service.namespace"
    )
    attribute.value.string_value = "shop"
    return request.SerializeToString()


def _shop():
    return Recording(_SHOP).serve("web GET", range(0, 600, 2))


def test_incident_does_not_hide_the_error_logs_of_a_namesake():
    spans = _shop()
    for at in range(0, 600, 2):
        error = "KeyError" if 300 <= at < 400 else None
        spans.add("web GET", at, error=error, resource={"service.namespace": "blog"})

    found = spans.incidents(600, logs=[_error_logs()])

    assert sorted(causes(each)[0] for each in found) == ["blog/web", "shop/web"]
