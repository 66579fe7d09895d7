"""The operations that only monitors call."""

import pytest

from zerostate.trace_analysis.reading.roles import is_health_check


@pytest.mark.parametrize(
    "route",
    [
        "/healthz",
        "/actuator/health/**",
        "/api/v1/ready",
        "/up",
        "/metrics",
        "/q/metrics",
        "/-/ready",
        "/shop/healthz",
        "api/health/",
        "/shop.v1.Orders/Ping",
    ],
)
def test_route_of_a_monitor_is_a_health_check(route):
    assert is_health_check(f"GET {route}")


@pytest.mark.parametrize(
    "route",
    [
        "/patients/{id}/health/records",
        "/projects/:id/metrics",
        "/orders/?/ready",
        "/ping/<code>",
        "/votes/up",
        "/upload",
        "/api/metrics",
        "/products/health",
        "products/health/",
        "/streams/live",
    ],
)
def test_route_of_a_resource_is_no_health_check(route):
    assert not is_health_check(f"GET {route}")


def test_only_a_parameter_before_the_probe_makes_it_a_resource():
    assert is_health_check("/health/disk/{name}")
    assert not is_health_check("/{tenant}/health")
