"""The role of a single span in its request, and the routes in span names."""

import pytest

from zerostate._base.run_files import LONG_RUNNING
from zerostate.trace_analysis.reading import roles, routes
from zerostate.trace_analysis.reading.roles import Role

STATUS = "http.status_code"


@pytest.mark.parametrize(
    ("name", "attributes", "scope", "role"),
    [
        ("work", {}, "", Role.NONE),
        ("work", {"graphql.field.path": "cart"}, "", Role.RESOLVER),
        ("work", {"graphql.path": "/cart"}, "", Role.RESOLVER),
        ("work", {"graphql.path": "cart.items", "component": "a"}, "ariadne", Role.NONE),
        ("work", {"component": "graphql"}, "strawberry", Role.OPERATION),
        ("work", {"component": "graphql"}, "", Role.NONE),
        ("work", {}, "ariadne", Role.NONE),
        ("resolve sync", {}, "ariadne", Role.RESOLVER_BODY),
        ("resolve async", {}, "ariadne", Role.RESOLVER_BODY),
        ("await result", {}, "ariadne", Role.RESOLVER_BODY),
        ("work", {"graphql.operation.type": "query"}, "", Role.OPERATION),
        ("work", {"mcp.method.name": "tools/call"}, "", Role.OPERATION),
        ("work", {"rpc.system": "jsonrpc"}, "", Role.OPERATION),
        ("work", {LONG_RUNNING: True}, "", Role.PROCESS),
        ("work", {LONG_RUNNING: False}, "", Role.NONE),
    ],
)  # fmt: skip
@pytest.mark.parametrize("is_server", [False, True])
def test_role_follows_from_attributes_and_scope(
    name, attributes, scope, role, is_server
):
    assert roles.role_of(name, attributes, scope, is_server=is_server) is role


@pytest.mark.parametrize(
    ("attributes", "is_session"),
    [
        ({STATUS: 101}, True),
        ({STATUS: 200, "url.scheme": "wss"}, True),
        ({"http.scheme": "ws"}, True),
        ({STATUS: 200, "url.scheme": "https"}, False),
        *(({STATUS: status, "url.scheme": "ws"}, False) for status in (302, 403, 500)),
        ({"http.method": "GET", "url.query": "transport=polling"}, True),
        ({"http.method": "GET", "http.target": "/io?transport=polling"}, True),
    ],
)
def test_accepted_websocket_or_long_poll_is_a_session(attributes, is_session):
    assert roles.is_session(attributes) is is_session


@pytest.mark.parametrize(
    ("attributes", "without_error", "with_error"),
    [
        ({}, "", ""),
        ({STATUS: 404}, "HTTP 404", "HTTP 404"),
        ({STATUS: 499}, "HTTP 499", ""),
        ({"rpc.status_code": 8}, "gRPC status 8", ""),
        ({"target": "otel::tracing"}, "no response", ""),
        ({"event.target": "tower_http::trace::on_request"}, "no response", ""),
        ({"target": "otel::tracing", STATUS: 200}, "", ""),
    ],
)
def test_rejection_depends_on_the_error_status(attributes, without_error, with_error):
    assert roles.rejection(attributes, has_error_status=False) == without_error
    assert roles.rejection(attributes, has_error_status=True) == with_error


@pytest.mark.parametrize(
    ("attributes", "expects_result", "min_wait_s"),
    [
        ({}, True, 0.5),
        ({STATUS: 200}, True, 2),
        ({STATUS: 202}, False, 2),
        ({STATUS: 302}, False, 2),
        ({STATUS: 404}, True, 0.5),
        ({"graphql.operation.type": "Subscription"}, False, 0.5),
    ],
)
def test_status_tells_whether_a_caller_was_still_waiting(
    attributes, expects_result, min_wait_s
):
    assert roles.expects_result(attributes) is expects_result
    assert roles.min_wait_s(attributes) == min_wait_s


@pytest.mark.parametrize(
    ("name", "operation"),
    [
        ("GET /a/7/b/0123456789abcdef", "GET /a/?/b/?"),
        ("job 12é", "job ?é"),
        ("GET /v2/7up", "GET /v2/7up"),
        ("x" * 301, "x" * 300),
    ],
    ids=["ids", "non-ASCII", "words", "long"],
)
def test_operation_name_folds_ids(name, operation):
    assert roles.operation_name(name) == operation


@pytest.mark.parametrize(
    ("route", "specific"), [("/a", "/a"), ("/", ""), ("/api/*", ""), ("a/b", "")]
)
def test_route_of_middleware_is_not_specific(route, specific):
    assert routes.specific_route({"http.route": route}) == specific


def test_routes_sort_by_their_number_of_segments():
    assert sorted(["/a/b", "/z", "/y"], key=routes.specificity) == ["/y", "/z", "/a/b"]


def test_routed_name_folds_ids():
    assert routes.routed_name("GET", "/a/7") == "GET /a/?"


@pytest.mark.parametrize(
    ("caller", "callee", "may_forward", "covers"),
    [
        ("GET", "GET /a", True, True),
        ("GET /*", "GET /a", True, True),
        ("GET /a/*", "GET /a/b/c", True, True),
        ("GET /a/*", "GET /a", True, True),
        ("GET /a/b", "GET /a/b/c", True, True),
        ("GET /", "GET /", True, True),
        ("GET /", "GET /a", True, False),
        ("GET /a", "GET /ab", True, False),
        ("GET /a/b", "GET /b", False, False),
        ("GET /a/b", "GET /a/c", False, False),
    ],
)
def test_caller_covers_the_routes_below_its_prefix(caller, callee, may_forward, covers):
    assert routes.may_forward(caller, callee) is may_forward
    assert routes.covers(caller, callee) is covers
