import pytest

from zerostate.cli.responses import parse_response
from zerostate.errors import QueryError
from zerostate.stack.api.native.schemas import Links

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
        [LINK | {"spanNames": "checkout"}],
        [LINK | {"ownSpanIds": [2]}],
    ],
)
def test_malformed_stack_response_is_rejected(links):
    with pytest.raises(QueryError, match="from the stack: expected links"):
        parse_response(Links, {"links": links}, "links", "stack")
