"""The conversion of structlog's events."""

import logging

import pytest
import structlog
from structlog import processors

from zerostate.telemetry.log_export.log_capture import start_capture, stop_capture
from zerostate.telemetry.log_lines import JsonLineFormatter

_CARD = "4111-1111"


def _exported(*steps, renderer=None, **fields):
    """Log a chained exception through some processors, and return the captured fields."""
    entries, handler = [], logging.Handler()
    formatter = JsonLineFormatter(service="shop")
    handler.emit = lambda record: entries.append(formatter.entry(record))
    chain = [*steps, renderer or processors.JSONRenderer()]
    log = structlog.BoundLogger(structlog.ReturnLogger(), chain, {})
    start_capture(handler)
    try:
        raise KeyError("declined") from ValueError(f"card '{_CARD}'\nis invalid")
    except KeyError:
        log.warning("payment failed", exc_info=True, **fields)
    finally:
        stop_capture(handler)
    [entry] = entries
    return entry


@pytest.mark.parametrize(
    "step", [processors.format_exc_info, processors.dict_tracebacks]
)
def test_formatted_exception_keeps_its_type(step):
    assert _exported(step)["exception"]["type"] == "KeyError"


def test_exception_that_a_processor_has_censored_is_not_restored():
    def censor(_logger, _method, event):
        return event | {"exception": event["exception"].replace(_CARD, "****")}

    text = str(_exported(processors.format_exc_info, censor))

    assert _CARD not in text
    assert "****" in text


def test_fields_that_the_programs_renderer_omits_are_not_exported():
    entry = _exported(renderer=lambda _, __, event: event["event"], card=_CARD)

    assert _CARD not in str(entry)


def test_renamed_event_is_the_message():
    assert _exported(processors.EventRenamer("msg"))["message"] == "payment failed"
