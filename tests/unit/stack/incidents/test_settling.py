"""A fault that has ended is not explained again for each healthy request."""

import asyncio
from unittest.mock import patch

import pytest

from kit.stack.incidents import watched
from kit.stack.reasons import FAULT, failing, requests
from zerostate.stack.derived.span_reader import SpanReader


@pytest.mark.parametrize(
    ("first_s", "second_s", "has_late_span", "is_explained"),
    [
        (240, 260, False, False),
        (240, 260, True, True),
        (240, 330, False, True),
        (195, 215, False, True),
    ],
    ids=["healthy requests", "late span", "settled", "just ended"],
)
def test_ended_fault_is_explained_again_only_for_late_spans_or_once_settled(
    first_s, second_s, has_late_span, is_explained
):
    spans = requests(lambda at: failing(at in FAULT), range(330))

    async def run():
        async with watched(spans.batch(end_s=first_s)) as stack:
            await stack.body(first_s)
            await stack.store.write(spans.batch(first_s, second_s))
            if has_late_span:
                spans.add("web GET", 110.5, error="boom")
                await stack.store.write(spans.batch(110, 111))

            with patch.object(
                SpanReader, "window", autospec=True, side_effect=SpanReader.window
            ) as window:
                [incident] = await stack.incidents(second_s)

            assert window.called == is_explained
            assert incident["failedRequests"] == len(FAULT) + has_late_span

    asyncio.run(run())
