"""The field names and level values of structured loggers.

A field is a member of a body that is a map or a JSON object, or else an attribute of the record.
In each table, the first field with a valid value decides.
"""

from typing import Final, NamedTuple


class LogField(NamedTuple):
    """The location of a fact.

    Attributes:
        path: The keys of nested objects, and the 0-based indices of arrays.
        beside: A top-level field that the record must also have, because applications use
            the name for their own data too.
        is_syslog: Whether the value is one of the `SYSLOG_LEVELS`.
    """

    path: tuple[str | int, ...]
    beside: str = ""
    is_syslog: bool = False


def _at(*path: str | int, beside: str = "") -> LogField:
    return LogField(path, beside)


LEVEL_FIELDS: Final = (
    _at("level_name"),  # Monolog, beside its own numbers
    _at("levelname"),  # python-json-logger
    _at("level"),  # slog, zap, zerolog, Pino, Winston, Logback, structlog, tracing
    _at("severity"),  # Google Cloud, Ruby
    _at("log.level"),  # Elastic Common Schema (ECS)
    _at("log", "level"),
    _at("LogLevel"),  # .NET's JSON console
    _at("@l"),  # Serilog's compact format
    _at("Level"),  # Serilog's JsonFormatter
    _at("lvl"),  # log15
    _at("@level"),  # hclog
    _at("record", "level", "name"),  # Loguru
    _at("L", beside="M"),  # zap's development configuration
    LogField(("level",), beside="short_message", is_syslog=True),  # GELF
    LogField(("PRIORITY",), beside="MESSAGE", is_syslog=True),  # journald
)

OMITTED_INFO: Final = "@t"
"""The timestamp of Serilog's compact format, which omits the level Information."""

LEVEL_PREFIXES: Final = {
    "TRACE": ("TRACE", "SILLY", "FINER", "FINEST"),
    "DEBUG": ("DEBUG", "VERBOSE", "FINE"),
    "INFO": ("INFO", "NOTICE", "SUCCESS", "HTTP"),
    "WARN": ("WARN",),
    "ERROR": ("ERR", "SEVERE"),
    "FATAL": ("FATAL", "CRIT", "ALERT", "EMERG", "PANIC", "DPANIC"),
}
"""The starts of level names in upper case, by ascending severity. The first match decides."""

WHOLE_LEVEL_NAMES: Final = {"LOG": "INFO"}
"""The names that are no prefixes, in upper case: NestJS's and PostgreSQL's, but not ``LOG_ERR``."""

NUMERIC_LEVELS: Final = {
    "10": "TRACE",
    "20": "DEBUG",
    "30": "INFO",
    "40": "WARN",
    "50": "ERROR",
    "60": "FATAL",
}
"""The levels of Pino, Bunyan and Ougai."""

SYSLOG_LEVELS: Final = {
    "0": "FATAL",
    "1": "FATAL",
    "2": "FATAL",
    "3": "ERROR",
    "4": "WARN",
    "5": "INFO",
    "6": "INFO",
    "7": "DEBUG",
}
"""The severities of syslog. Other loggers give the same numbers other meanings."""

_CONTEXTS: Final = (
    ("mdc",),  # Logback, Quarkus
    ("contextMap",),  # Log4j
    ("extra",),  # Monolog
    ("context",),
    ("named_tags",),  # Semantic Logger
    ("fields",),  # tracing
    ("span",),
    ("record", "extra"),  # Loguru
)
"""The objects in which loggers nest the fields that an application adds."""


def _id_fields(kind: str, *others: LogField) -> tuple[LogField, ...]:
    common = f"{kind}_id", f"{kind}Id"
    title = kind.title()
    return (
        *map(_at, (*common, f"{kind}ID", f"{kind}id", f"{title}Id", f"{title}ID")),
        _at(f"{kind}.id"),  # ECS
        _at(kind, "id"),
        _at(f"otel{title}ID"),  # OpenTelemetry's instrumentation of Python's logging
        _at("Scopes", 0, f"{title}Id"),  # .NET's JSON console
        *(_at(f"_{name}", beside="short_message") for name in common),  # GELF
        *others,
        *(_at(*context, name) for context in _CONTEXTS for name in common),
    )


TRACE_ID_FIELDS: Final = _id_fields(
    "trace", _at("@tr"), _at("logging.googleapis.com/trace")
)
SPAN_ID_FIELDS: Final = _id_fields(
    "span", _at("@sp"), _at("logging.googleapis.com/spanId")
)

TRACE_ID: Final = "^(?:projects/[^/]+/traces/)?([0-9a-fA-F]{32}|[0-9a-fA-F]{16})"
SPAN_ID: Final = "^([0-9a-fA-F]{16})"
"""Match an entire id, and capture its digits. Valid in Python and RE2.

A trace id of 64 bits, as Brave writes it, stands for the one with leading zeros.
"""

LOGGER_FIELDS: Final = (
    _at("logger"),  # zap, structlog, NLog
    _at("logger_name"),  # Logstash's encoder
    _at("loggerName"),  # Logback, Log4j, Quarkus
    _at("log.logger"),  # ECS
    _at("log", "logger"),
    _at("SourceContext"),  # Serilog
    _at("Properties", "SourceContext"),
    _at("@module"),  # hclog
    _at("_logger"),  # Log4j's layouts for GELF and Google Cloud
    _at("_logger_name"),  # Logback's encoder for GELF
    _at("N", beside="M"),  # zap's development configuration
    _at("Category", beside="LogLevel"),  # .NET's JSON console
    _at("channel", beside="level_name"),  # Monolog
    _at("channel", beside="monolog_level"),
    _at("name", beside="levelname"),  # python-json-logger
    _at("name", beside="pid"),  # Pino, Bunyan, Ougai, Semantic Logger
    _at("target", beside="fields"),  # tracing
    _at("record", "name", beside="text"),  # Loguru
)

MAX_LOGGER_CHARS: Final = 200
"""A longer value is no name, and would fill the dictionary of a segment."""

MESSAGE_FIELDS: Final = (
    _at("msg"),
    _at("formattedMessage"),  # Logback, whose `message` is a template
    _at("message"),
    _at("Message"),
    _at("event"),  # structlog
    _at("@m"),
    _at("RenderedMessage"),
    _at("@mt"),
    _at("MessageTemplate"),
    _at("@message"),
    _at("fields", "message"),  # tracing
    _at("record", "message"),  # Loguru
    _at("short_message"),  # GELF
    _at("MESSAGE"),  # journald
    _at("M", beside="L"),  # zap's development configuration
    _at("log"),  # Docker, Fluent Bit
    _at("message", "message"),  # an object that was logged in place of a text
    _at("msg", "message"),
)

ERROR_TYPE_FIELDS: Final = (
    _at("exception.type"),
    _at("exception", "type"),
    _at("err", "type"),  # Pino
    _at("err", "name"),  # Bunyan
    _at("error.type"),  # ECS
    _at("error", "type"),
    _at("exception", "exception_class"),  # Log4j
)

ERROR_FIELDS: Final = (
    _at("error"),
    _at("err"),
    _at("err", "message"),  # Pino, Bunyan
    _at("error", "message"),  # ECS
    _at("error.message"),
    _at("exception.message"),
    _at("exception", "message"),
    _at("fields", "error"),
    _at("exception", "exception_message"),  # Log4j
    _at("thrown", "message"),
    _at("throwable", "message"),  # Logback
    _at("context", "exception", "message"),  # Monolog
    _at("exception", 0, "exc_value"),  # structlog
    _at("record", "exception", "value"),  # Loguru
)

STACK_TRACE_FIELDS: Final = (
    _at("exception.stacktrace"),
    _at("exception", "stacktrace"),
    _at("err", "stack"),  # Pino, Bunyan
    _at("stack"),  # Winston
    _at("stack_trace"),  # Logstash's encoder
    _at("stacktrace"),  # zap
    _at("S", beside="M"),
    _at("error.stack_trace"),  # ECS
    _at("error", "stack_trace"),
    _at("exc_info"),  # python-json-logger
    _at("exception"),  # structlog
    _at("Exception"),  # .NET
    _at("@x"),
    _at("_exception", "stackTrace"),  # Log4j's layout for Google Cloud
)

NANOSECOND_FIELDS: Final = {
    _at("instant", "epochSecond"): _at("instant", "nanoOfSecond"),  # Log4j
    _at("timestamp", "seconds"): _at("timestamp", "nanos"),  # Google Cloud
    _at("timestampSeconds"): _at("timestampNanos"),
}
"""The times in whole seconds, each with the field that holds its fraction."""

# An imported file has no envelope that would give a line its time and its service.
TIME_FIELDS: Final = (
    *map(_at, ("time", "timestamp", "ts", "@timestamp", "@t", "Timestamp")),
    *map(_at, ("datetime", "asctime", "timeMillis", "created", "date", "t")),
    *map(_at, ("time_iso8601", "time_local")),  # nginx
    *NANOSECOND_FIELDS,
    _at("record", "time", "repr"),  # Loguru
    _at("__REALTIME_TIMESTAMP"),  # journald
    _at("T", beside="M"),  # zap's development configuration
)

SERVICE_FIELDS: Final = (
    _at("service.name"),
    _at("service", "name"),
    _at("service"),
    _at("service_name"),
    _at("otelServiceName"),
    _at("SYSLOG_IDENTIFIER"),  # journald
    _at("_COMM"),
)
