"""A delay of one service's packets, on the way to a callee that others use too."""

from kit.stack.figures.scenario import start_s
from kit.stack.incidents import causes
from kit.stack.reasons import FAULT, TIMES
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind


def _call(spans, parent, callee, transit_s, time_s):
    caller, parent = parent
    at_s = start_s(parent) + 0.001
    facts = {"http.request.method": "GET", "url.full": f"http://{callee}/item"}
    fields = {"parent": parent, "kind": SpanKind.CLIENT, "facts": facts}
    client = spans.add(f"{caller} GET", at_s, transit_s + time_s, **fields)
    return callee, spans.add(f"{callee} GET", at_s + 0.001, time_s, parent=client)


def test_few_slow_calls_of_another_caller_do_not_put_the_blame_on_the_callee():
    spans = Recording()
    for at in TIMES:
        delay_s = 0.4 if at in FAULT else 0.002
        top = "web", spans.add("web GET /tips", at, 2 * delay_s + 0.02)
        tips = _call(spans, top, "tips", delay_s, delay_s + 0.01)
        _call(spans, tips, "catalog", delay_s, 0.005)
        noise_s = delay_s if at % 5 == 0 else 0.002
        top = "web", spans.add("web GET /item", at, noise_s + 0.01)
        _call(spans, top, "catalog", noise_s, 0.005)

    found = [causes(each)[0] for each in spans.incidents(600)]

    assert found == ["tips"]
