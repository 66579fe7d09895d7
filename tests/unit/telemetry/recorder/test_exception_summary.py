"""Summaries of exceptions, compared with the standard library's tracebacks."""

import traceback

import pytest

from zerostate.telemetry.recorder.exception_summary import summarise


def raised(error, cause=None):
    try:
        raise error from cause
    except type(error):
        return error


@pytest.mark.parametrize("is_group", [False, True])
def test_summary_has_the_causes_members_and_notes(is_group):
    cause = raised(KeyError("sku"), OSError())
    if is_group:
        cause = raised(ExceptionGroup("all", [cause]), TimeoutError())
    error = raised(ValueError("no price"), cause)
    error.add_note("in the cart")

    assert summarise(error).event_attributes() == {
        "exception.type": "ValueError",
        "exception.message": "no price",
        "exception.stacktrace": "".join(traceback.format_exception(error)),
        "exception.escaped": "False",
    }


def test_summary_of_a_cyclic_chain_has_each_exception_once():
    error = ValueError("no price")
    error.__cause__ = error

    attributes = summarise(error).event_attributes()

    assert attributes["exception.stacktrace"] == "ValueError: no price\n"
