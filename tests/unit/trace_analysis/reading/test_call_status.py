"""The status of a call does not depend on its spelling."""

import pytest

from zerostate.trace_analysis.reading.call_status import (
    Fault,
    exception_type_of,
    rejection_of,
    status_of,
)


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


@pytest.mark.parametrize(
    ("code", "name", "fault"),
    [
        (0, "OK", Fault.NONE),
        (1, "Cancelled", Fault.NONE),
        (2, "Unknown", Fault.CALLEE),
        (3, "InvalidArgument", Fault.CALLER),
        (6, "AlreadyExists", Fault.CALLER),
        (7, "PermissionDenied", Fault.CALLER),
        (8, "ResourceExhausted", Fault.CALLEE),
        (9, "FailedPrecondition", Fault.CALLER),
        (10, "Aborted", Fault.CALLEE),
        (11, "OutOfRange", Fault.CALLER),
        (12, "Unimplemented", Fault.CALLEE),
        (14, "Unavailable", Fault.NO_RESPONSE),
        (15, "DataLoss", Fault.CALLEE),
        (16, "Unauthenticated", Fault.CALLER),
    ],
)
def test_grpc_status_is_the_same_by_number_and_by_name(code, name, fault):
    for value in (code, name):
        assert status_of({"grpc.status_code": value}) == (f"gRPC status {code}", fault)


@pytest.mark.parametrize("code", [-32700, -32600, -32601, -32602])
def test_invalid_json_rpc_request_is_the_fault_of_the_caller(code):
    status = status_of({"rpc.jsonrpc.error_code": code})

    assert status == (f"JSON-RPC error {code}", Fault.CALLER)


@pytest.mark.parametrize(
    ("attributes", "text", "fault"),
    [
        ({"rpc.status_code": -32002, "mcp.method.name": "read"}, "JSON-RPC error -32002", Fault.CALLER),
        ({"rpc.status_code": -32002}, "", Fault.NONE),
        ({"rpc.status_code": 5, "mcp.method.name": "read"}, "", Fault.NONE),
        ({"rpc.status_code": 5, "rpc.system": "jsonrpc"}, "", Fault.NONE),
        ({"rpc.status_code": 0, "http.status_code": 500}, "HTTP 500", Fault.CALLEE),
        ({"zerostate.callee.address": "a", "http.method": "GET"}, "", Fault.NO_RESPONSE),
        ({"zerostate.callee.address": "a"}, "", Fault.NONE),
        ({"http.method": "GET", "url.full": "redis://a"}, "", Fault.NONE),
    ],
)  # fmt: skip
def test_meaning_of_a_status_depends_on_the_protocol(attributes, text, fault):
    assert status_of(attributes) == (text, fault)


@pytest.mark.parametrize(
    ("status", "flags", "fault"),
    [
        (302, "-", Fault.NONE),
        (400, "-", Fault.CALLER),
        (408, "-", Fault.CALLEE),
        (502, "-", Fault.NO_RESPONSE),
        (504, "-", Fault.NO_RESPONSE),
        (503, "UH", Fault.NO_RESPONSE),
        (503, "UC", Fault.NO_RESPONSE),
        (503, "URX,UT", Fault.NO_RESPONSE),
    ],
)
def test_http_status_is_a_response_whichever_side_is_at_fault(status, flags, fault):
    read = status_of({"http.status_code": status, "response_flags": flags})

    assert (read.fault, read.is_response) == (fault, True)


def test_grpc_status_is_no_response_if_the_client_made_it_up():
    assert status_of({"rpc.status_code": "INTERNAL"}).is_response
    assert not status_of({"rpc.status_code": "UNAVAILABLE"}).is_response


@pytest.mark.parametrize(
    ("attributes", "rejection"),
    [
        ({"http.status_code": 404}, "HTTP 404"),
        ({"http.status_code": 429}, "HTTP 429"),
        ({"rpc.status_code": 8}, "gRPC status 8"),
        ({"http.status_code": 408}, ""),
    ],
)
def test_invalid_and_throttled_requests_are_rejections(attributes, rejection):
    assert rejection_of(attributes) == rejection


@pytest.mark.parametrize(("sent", "kind"), [("E1", "E1"), ("500", ""), ("_OTHER", "")])
def test_exception_type_is_neither_a_status_nor_a_placeholder(sent, kind):
    assert exception_type_of({"error.type": sent}) == kind
