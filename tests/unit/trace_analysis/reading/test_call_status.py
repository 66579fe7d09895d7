"""The status of a call does not depend on its spelling."""

import pytest

from zerostate.trace_analysis.reading.call_status import Fault, status_of


@pytest.mark.parametrize(
    ("attributes", "text", "fault"),
    [
        ({"rpc.grpc.status_code": 4}, "gRPC status 4", Fault.NO_RESPONSE),
        ({"rpc.status_code": "DEADLINE_EXCEEDED"}, "gRPC status 4", Fault.NO_RESPONSE),
        ({"rpc.response.status_code": "DeadlineExceeded"}, "gRPC status 4", Fault.NO_RESPONSE),
        ({"rpc.connect_rpc.error_code": "canceled"}, "gRPC status 1", Fault.NONE),
        ({"rpc.grpc.status_code": "13", "http.status_code": 200}, "gRPC status 13", Fault.CALLEE),
        ({"rpc.status_code": "NOT_FOUND"}, "gRPC status 5", Fault.CALLER),
        ({"http.status_code": "503"}, "HTTP 503", Fault.CALLEE),
        ({"http.status_code": "503", "response_flags": "UF,URX"}, "HTTP 503", Fault.NO_RESPONSE),
        ({"http.response.status_code": 429}, "HTTP 429", Fault.CALLEE),
        ({"http.url": "http://a/"}, "", Fault.NO_RESPONSE),
        ({"db.system": "redis"}, "", Fault.NONE),
    ],
)  # fmt: skip
def test_status_names_the_side_at_fault(attributes, text, fault):
    assert status_of(attributes) == (text, fault)
