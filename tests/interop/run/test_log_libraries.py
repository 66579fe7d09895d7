"""Records of structlog and Loguru arrive once, and the program's output is unchanged."""

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.receiver import Receiver

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

PROGRAM = """
import logging, sys, structlog
from loguru import logger
from structlog import processors as steps

def fail(log, message):
    try:
        raise KeyError("card")
    except KeyError:
        log.bind(order=7, password="hunter2").exception(message)

def censor(_logger, _method, event):
    if event["event"] == "hidden":
        raise structlog.DropEvent
    return event | {"card": "****"}

log = structlog.get_logger()
site = steps.CallsiteParameterAdder([steps.CallsiteParameter.FUNC_NAME])
structlog.configure([censor, site, steps.format_exc_info, steps.JSONRenderer()])
fail(log.bind(card="hunter2"), "structlog")
log.info("hidden")
structlog.configure([lambda _logger, _method, event: event["event"]])
log.info("own renderer", card="hunter2")
structlog.configure([structlog.dev.ConsoleRenderer(colors=True)],
                    logger_factory=structlog.stdlib.LoggerFactory())
log.error("coloured", password="hunter2")

logger.remove()
for enqueue in False, True:
    logger.add(sys.stdout, format="{function} {message}", level="INFO", enqueue=enqueue,
               diagnose=False, filter=lambda record: record["message"] != "hidden")
fail(logger.bind(event="payment"), "loguru")
logger.debug("below the level")
logger.error("hidden")
logger.complete()

class ToLoguru(logging.Handler):
    def emit(self, record):
        logger.log(record.levelname, record.getMessage())
logging.getLogger("library").addHandler(ToLoguru())
logging.getLogger("library").error("to loguru")

class ToLogging(logging.Handler):
    def emit(self, record):
        logging.getLogger(record.name).handle(record)
logger.remove()
logger.add(ToLogging(), format="{message}")
logger.error("to logging")
"""


def test_each_written_record_is_exported_once_with_its_trace(tmp_path):
    environment = install("workers")
    (tmp_path / "job.py").write_text(PROGRAM)
    plain = run_in(environment, tmp_path, ["python", "job.py"])
    with Receiver() as receiver:
        traced = run_in(environment, tmp_path, [ZEROSTATE, "run", "job.py"], receiver)

    assert (traced.returncode, traced.stdout) == (0, plain.stdout), traced.stderr
    records = [
        record
        for request in receiver.requests
        if request.path == "/v1/logs"
        for block in ExportLogsServiceRequest.FromString(request.payload).resource_logs
        for scope in block.scope_logs
        for record in scope.log_records
    ]
    messages = [" ".join(record.body.string_value.split()) for record in records]
    assert sorted(messages) == [
        "coloured",
        "loguru",
        "own renderer",
        "structlog",
        "to logging",
        "to loguru",
    ]
    [(_, root)] = received_spans(receiver)
    assert {record.trace_id for record in records} == {root.trace_id}
    assert "hunter2" not in str(records)
    assert "payment" in str(records[messages.index("loguru")].attributes)
    for library in ("loguru", "structlog"):
        record = records[messages.index(library)]
        attributes = {pair.key: pair.value for pair in record.attributes}
        assert record.severity_text == "ERROR"
        assert attributes["order"].int_value == 7
        assert attributes["exception.type"].string_value == "KeyError"
