"""The reasons of incidents that consist of error logs."""

import json

import pytest

from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS

_STACK_TRACE = "shop.PriceException: no price\n\tat shop.Cart.total(Cart.java:12)"


@pytest.mark.parametrize(
    ("fields", "count"), [({"stack_trace": _STACK_TRACE}, 1), ({"error": "late"}, 0)]
)
def test_exception_in_a_json_body_is_a_reason(fields, count):
    body = json.dumps({"level": "error", "message": "cannot save", **fields})
    records = (text_record(body, T0_NS + at * 10**9) for at in range(300, 400, 2))
    spans = Recording().serve("web GET", range(0, 600, 2))

    [incident] = spans.incidents(600, logs=[log_request(*records, service="web")])

    reasons = [each["text"] for each in incident["reasons"]]
    assert ["PriceException: no price" in each for each in reasons] == [True] * count
