"""The conversion of structlog's events."""

import asyncio
import logging
from contextlib import contextmanager

import pytest
import structlog
from structlog import processors, stdlib

from zerostate.telemetry.log_export.log_capture import start_capture, stop_capture
from zerostate.telemetry.log_lines import JsonLineFormatter

_CARD = "4111-1111"


@contextmanager
def _captured():
    entries, handler = [], logging.Handler()
    formatter = JsonLineFormatter(service="shop")
    handler.emit = lambda record: entries.append(formatter.entry(record))
    start_capture(handler)
    try:
        yield entries
    finally:
        stop_capture(handler)


def _logger():
    logger = logging.Logger("shop", logging.WARNING)  # noqa: LOG001  # not shared
    logger.addHandler(logging.NullHandler())
    return logger


@pytest.fixture(params=[structlog.ReturnLogger, _logger])
def sink(request):
    return request.param()


def _exported(sink, *steps, renderer=None, **fields):
    """Log a chained exception through some processors, and return the captured fields."""
    chain = [*steps, renderer or processors.JSONRenderer()]
    log = structlog.BoundLogger(sink, chain, {})
    with _captured() as entries:
        try:
            raise KeyError("declined") from ValueError(f"card '{_CARD}'\nis invalid")
        except KeyError:
            log.warning("payment failed", exc_info=True, **fields)
    [entry] = entries
    return entry


@pytest.mark.parametrize(
    "step", [processors.format_exc_info, processors.dict_tracebacks]
)
def test_formatted_exception_keeps_its_type(sink, step):
    assert _exported(sink, step)["exception"]["type"] == "KeyError"


def test_exception_that_a_processor_has_censored_is_not_restored(sink):
    def censor(_logger, _method, event):
        return event | {"exception": event["exception"].replace(_CARD, "****")}

    text = str(_exported(sink, processors.format_exc_info, censor))

    assert _CARD not in text
    assert "****" in text


def test_fields_that_the_programs_renderer_omits_are_not_exported(sink):
    entry = _exported(sink, renderer=lambda _, __, event: event["event"], card=_CARD)

    assert _CARD not in str(entry)


def test_renamed_event_is_the_message(sink):
    assert (
        _exported(sink, processors.EventRenamer("msg"))["message"] == "payment failed"
    )


@pytest.mark.parametrize(
    "renderer",
    [
        processors.JSONRenderer(),
        stdlib.ProcessorFormatter.wrap_for_formatter,
        stdlib.render_to_log_kwargs,
    ],
)
def test_event_passed_to_logging_keeps_its_fields_and_exception(renderer):
    entry = _exported(_logger(), processors.format_exc_info, renderer=renderer, order=7)

    assert (entry["logger"], entry["message"]) == ("shop", "payment failed")
    assert (entry["order"], entry["exception"]["type"]) == (7, "KeyError")


def test_line_that_a_logging_filter_has_censored_is_not_restored():
    def censor(record):
        record.msg = record.msg.replace("Jane", "****")
        return True

    logger = _logger()
    logger.addFilter(censor)

    assert "Jane" not in str(_exported(logger, customer="Jane"))


def test_level_of_the_standard_logger_applies():
    log = structlog.BoundLogger(_logger(), [processors.JSONRenderer()], {})
    with _captured() as entries:
        log.info("hidden")
        log.error("shown")

    assert [entry["message"] for entry in entries] == ["shown"]


@pytest.mark.skipif(
    not hasattr(structlog.make_filtering_bound_logger(0), "aexception"),
    reason="this release of structlog has no asynchronous methods",
)
def test_asynchronous_method_keeps_its_exception(sink):
    chain = [processors.format_exc_info, processors.JSONRenderer()]
    log = structlog.make_filtering_bound_logger(0)(sink, chain, {})

    async def pay():
        try:
            raise KeyError("card")  # to be logged
        except KeyError:
            await log.aexception("payment failed")

    with _captured() as entries:
        asyncio.run(pay())

    assert [e["exception"]["type"] for e in entries if "exception" in e] == ["KeyError"]
