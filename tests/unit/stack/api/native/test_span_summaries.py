import pytest

from zerostate.trace_analysis.labels.span_summary import summary_of, token_usage


@pytest.mark.parametrize(
    ("name", "attributes", "expected"),
    [
        ("SELECT", {"db.statement": "SELECT a\n  FROM b"}, "a FROM b"),
        ("SELECT b", {"db.query.text": "SELECT a FROM b"}, "SELECT a FROM b"),
        ("GET", {"http.method": "GET", "http.url": "http://u:p@h/a?b=1"}, "h/a?b=1"),
        ("GET /a", {"http.request.method": "GET", "url.path": "/a"}, ""),
        (
            "pay",
            {"http.request.method": "PUT", "url.path": "/a", "url.query": "b=1"},
            "PUT /a?b=1",
        ),
        ("send", {"messaging.destination.name": "orders"}, "destination orders"),
        ("send orders", {"messaging.destination.name": "orders"}, ""),
        (
            "chat",
            {
                "gen_ai.request.model": "m1",
                "gen_ai.usage.input_tokens": 1200,
                "gen_ai.usage.output_tokens": "0",
            },
            "m1, 1,200 input + 0 output tokens",
        ),
        ("chat", {"gen_ai.usage.input_tokens": float("nan")}, ""),
        ("Hello {name}", {"logfire.msg": "Hello Ada"}, "Hello Ada"),
        ("q", {"db.statement": "x" * 400}, "x" * 299 + "…"),
    ],
)
def test_summary_adds_what_the_name_omits(name, attributes, expected):
    assert summary_of(name, attributes) == expected


def test_token_usage_ignores_spans_that_aggregate_their_descendants():
    def usage(tokens):
        return {"gen_ai.usage.input_tokens": tokens, "gen_ai.usage.output_tokens": 1}

    spans = [(1, 0, usage(30)), (2, 1, {}), (3, 2, usage(10)), (4, 1, usage(20))]
    assert token_usage(spans) == (2, 30, 2, 0, 0, 0)
    assert token_usage([(1, 0, {})]) is None
