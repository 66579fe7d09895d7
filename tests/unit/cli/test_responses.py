import pytest

from zerostate.cli.responses import check_response, parse_optional, parse_response
from zerostate.errors import QueryError
from zerostate.stack.api.native.schemas import Labelled, Links
from zerostate.stack.error_groups.schemas import Diagnosis

LINK = {
    "traceId": "ab",
    "spanId": "01",
    "direction": "in",
    "rootServiceName": "shop",
    "rootOperationName": "checkout",
    "spanNames": ["checkout"],
}


@pytest.mark.parametrize("link", [LINK, LINK | {"ownSpanIds": ["02"]}])
def test_unknown_keys_are_dropped_and_optional_keys_may_be_absent(link):
    raw = {"links": [link | {"added": 1}], "partial": True}

    assert parse_response(Links, raw, "links", "stack") == {"links": [link]}


@pytest.mark.parametrize(
    "links",
    [
        None,
        {},
        [None],
        [[]],
        [{"traceId": "ab"}],
        [LINK | {"traceId": {}}],
        [LINK | {"direction": 1}],
        [LINK | {"spanNames": "checkout"}],
        [LINK | {"ownSpanIds": [2]}],
    ],
)
def test_malformed_stack_response_is_rejected(links):
    with pytest.raises(QueryError, match="from the stack: expected links"):
        parse_response(Links, {"links": links}, "links", "stack")


def test_value_that_a_newer_stack_adds_to_a_literal_is_accepted():
    raw = {"links": [LINK | {"direction": "both"}]}

    assert parse_response(Links, raw, "links", "stack") == raw


def test_checked_response_keeps_unknown_keys_and_key_order():
    raw = {"added": 1, "origin": None, "traceId": "ab"}

    assert list(check_response(Diagnosis, raw, "an origin")) == list(raw)


@pytest.mark.parametrize("labels", [None, [], {"team": 1}])
def test_malformed_map_is_rejected(labels):
    raw = {"labels": labels, "annotations": {}}

    assert parse_optional(Labelled, raw) is None
    with pytest.raises(QueryError, match="from the stack: expected labels"):
        check_response(Labelled, raw, "labels")
