"""Tests of the reasons of a comparison's first cause."""

import asyncio

import pytest
from starlette.applications import Starlette

from kit.stack.reasons import FAULT, call, requests, slow
from kit.stack.recording import Recording, http
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.api.routes import query_routes

_SLOW = "{ duration > 500ms }"


def _comparison(spans, selection="", query="{ }", **times_s):
    times_s = {"start": 0, "end": 200} | times_s
    params = {name: T0_NS + at * 10**9 for name, at in times_s.items()}
    params |= {"selection": selection} if selection else {}

    async def run():
        async with (
            async_temporary_store(spans.batch()) as store,
            checked_client(Starlette(routes=query_routes(store.reader))) as http,
        ):
            response = await http.get("/api/zs/compare", params={"q": query} | params)
            return response.json()

    return asyncio.run(run())


def _reasons(*arguments, **times_s):
    """Return the text and evidence of each reason of the first cause."""
    reasons = _comparison(*arguments, **times_s)["causes"][0]["reasons"]
    return [f"{each['text']} ({each['evidence']})" for each in reasons]


@pytest.mark.parametrize("scope", ["resource", "facts"])
def test_value_is_compared_with_the_concurrent_requests_of_the_baseline(scope):
    def fields(at):
        is_affected = at in FAULT[::2]
        return {scope: {"tenant": "big" if is_affected else "small"}} | slow(
            is_affected
        )

    [reason] = _reasons(requests(fields), _SLOW)

    assert reason == (
        "The affected requests have tenant = big"
        " (20 of 20 slow requests, and 0 of 180 others)"
    )


def test_instance_that_merely_served_at_the_time_is_no_reason():
    spans = requests(
        lambda at: {"resource": {"k8s.pod.name": "ab"[at in FAULT]}} | slow(at in FAULT)
    )

    assert _reasons(spans, _SLOW) == []


@pytest.mark.parametrize(
    ("selection", "times_s", "others"),
    [
        (_SLOW, {}, "160 others"),
        (
            "",
            {"start": 100, "end": 140, "baselineStart": 0, "baselineEnd": 100},
            "40 sampled earlier ones",
        ),
    ],
)
def test_baseline_is_called_earlier_only_if_its_range_is(selection, times_s, others):
    spans = requests(
        lambda at: {"facts": {"plan": "ab"[at in FAULT]}} | slow(at in FAULT)
    )

    [reason] = _reasons(spans, selection, **times_s)

    assert reason.endswith(f"(40 of 40 slow requests, and 0 of {others})")


def _on(instance):
    return {"resource": {"service.instance.id": instance}}


def test_only_instance_with_slow_requests_is_a_difference():
    spans = requests(lambda at: _on("ab"[at % 2]) | slow(at % 10 == 0))

    first, *_ = _comparison(spans, _SLOW)["attributes"]

    assert first["attribute"] == "resource.service.instance.id"
    assert (first["values"][0]["value"], first["restatesSelection"]) == ("a", False)


def test_counts_of_a_reason_are_those_of_the_compared_sets():
    spans = Recording()
    for number in range(400):
        at_s, place = number / 2, _on("ab"[number % 2])
        error = "KeyError" if number % 10 == 0 else None
        is_refused = number % 20 == 1
        status = http(503 if is_refused else 500 if error else 200)
        top = spans.add("web GET", at_s, facts=status, error=error, **place)
        refusal = "refused" if is_refused else None
        call(spans, top, "web GET", 0.002, facts=http(200), error=refusal, **place)

    reasons = _reasons(spans, "{ span:outcome = failed }", "{ kind = server }")

    assert reasons[0].endswith("(40 of 60 failed requests, and 160 of 340 others)")
