"""A summary fits its limit, leads with the first reason and keeps the consequence."""

from hypothesis import example, given, seed
from hypothesis import strategies as st

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.impact.sentences import summary_of

_HARM = "About 1,000,000 requests failed, and 1,000,000 were slow. "


def _reason(text, *, is_stated=False):
    return Reason("log", text, "3 of 4", EvidenceQuery("logs", ""), is_stated)


texts = st.builds(
    lambda start, count: start + "x" * count,
    st.sampled_from(["a", "SELECT a FROM "]),
    st.integers(0, 500),
)
reasons = st.lists(st.builds(_reason, texts, is_stated=st.booleans()), max_size=6)


@seed(1)
@given(texts, texts, reasons)
@example("a" * 500, "", [_reason("b" * 500)])
@example("a" * 300, "", [_reason("b", is_stated=True), _reason("c" * 32)])
def test_summary_has_at_most_400_characters(lead, circumstance, found):
    summary = summary_of(_HARM, lead + circumstance, "", found)

    assert len(summary) <= 400
    assert _HARM in summary


def test_summary_starts_with_the_harm_and_ends_with_the_reasons_that_fit():
    found = [_reason("First"), _reason("x" * 380), _reason("Third")]

    assert summary_of("4 were slow. ", "GET took 1 s", "", found) == (
        "4 were slow. GET took 1 s. First (3 of 4). Third (3 of 4)."
    )


def test_summary_does_not_repeat_a_reason_that_it_states():
    found = [_reason("First", is_stated=True), _reason("Second")]

    assert summary_of("", "web 2 was slow", "", found) == (
        "web 2 was slow. Second (3 of 4)."
    )
