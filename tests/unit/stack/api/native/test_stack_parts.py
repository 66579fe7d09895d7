"""Tests for ``/api/zs/stack-parts``."""

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from zerostate.stack.api.native.stack_parts import (
    MAX_STACK_TRACE_CHARS,
    stack_parts_route,
)


@pytest.mark.parametrize(
    ("text", "status", "expected"),
    [
        (
            "Error\n    at total (/srv/shop/cart.js:7:3)",
            200,
            "total (shop/cart.js:7:3)",
        ),
        (7, 400, "expected a JSON body"),
        ("a" * (MAX_STACK_TRACE_CHARS + 1), 400, "the limit is 200,000"),
    ],
    ids=["frame", "number", "too long"],
)
def test_stack_parts_route_divides_only_a_text_within_the_limit(text, status, expected):
    client = AppClient(Starlette(routes=[stack_parts_route()]))

    response = client.post("/api/zs/stack-parts", json={"text": text})

    assert response.status_code == status
    assert expected in response.text
