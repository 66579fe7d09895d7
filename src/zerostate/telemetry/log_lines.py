"""JSON Lines log formatter that adds trace context and domain ids."""

import itertools
import json
import logging
import math
import sys
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import UTC, datetime
from typing import Final, final

from opentelemetry import trace
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate._base.control_characters import COLOUR_CODE
from zerostate._base.redaction.secret_names import REDACTED
from zerostate.semconv import attributes as attr
from zerostate.telemetry.bound_ids import bound_ids
from zerostate.telemetry.outcome import error_type, first_failure, message_of
from zerostate.telemetry.sanitising.json_text import shorten_json
from zerostate.telemetry.sanitising.sanitiser import Sanitiser, build_sanitiser
from zerostate.telemetry.sanitising.truncation import TruncatedStr

Sanitise = Callable[[str, AttributeValue], AttributeValue | None]
"""Callback that maps an attribute name and value to the value to write, or None to drop it."""

JsonScalar = bool | int | float | str | None
JsonValue = JsonScalar | Sequence["JsonValue"] | Mapping[str, "JsonValue"]

MAX_TEXT_CHARS: Final = 8192
"""Maximum length of a string field."""

MAX_ITEMS: Final = 64
"""Maximum number of items per mapping or sequence, and of fields per line."""

MAX_DEPTH: Final = 4
"""Maximum nesting depth. Deeper values are converted to strings, which also breaks cycles."""

MAX_BYTES_SHOWN: Final = 64
"""Maximum number of bytes shown (as hex) of a ``bytes`` value."""

MAX_STACK_CHARS: Final = 16384
"""Maximum stack trace length. Truncation preserves the end, which holds the cause."""

MAX_INNER_EXCEPTIONS: Final = 16
"""Maximum number of exceptions listed for an exception group."""

_MAX_INT_BITS: Final = 64
_NOT_SANITISED: Final = "[removed: the sanitiser failed]"

_RECORD_ATTRIBUTES: Final = frozenset(
    vars(logging.LogRecord("", 0, "", 0, "", None, None))
) | {"message", "asctime", "taskName", "_logger", "_name"}
"""Standard `LogRecord` attributes; all others were passed in ``extra``."""

_PLAIN_RECORD_ATTRIBUTES: Final = _RECORD_ATTRIBUTES - {"_logger"}
"""Those of a record that does not come from structlog."""

_RESERVED: Final = frozenset(
    {"trace_id", "span_id", "trace_sampled", attr.ERROR_TYPE, "exception", "stack"}
)
"""Field names reserved for the formatter, even on lines that do not use them."""

_GET_MESSAGE: Final = logging.LogRecord.getMessage

_NOT_FIELDS: Final = frozenset(
    {"event", "exc_info", "stack", "stack_info", "positional_args"}
)
"""Keys of a structlog event dictionary that are not user fields."""


@final
class LogValueNormaliser:
    """Converter from arbitrary values to size-limited, sanitised JSON values.

    Args:
        sanitise: Called with each value after truncation; nested values are named
            ``outer.inner``. If it raises, the value is replaced and counted. The default
            redacts known secrets.
    """

    def __init__(self, sanitise: Sanitise | None = None) -> None:
        self._sanitise = sanitise or build_sanitiser(allowed_chars=2 * MAX_STACK_CHARS)
        self.failed_values = 0

    def fields(self, values: Mapping[str, object]) -> dict[str, JsonValue]:
        """Return the fields of one logging call, which may identify each other as secret."""
        fields = {name: self.field(name, value) for name, value in values.items()}
        if fields and isinstance(self._sanitise, Sanitiser):
            return self._sanitise.mask_items(fields)
        return fields

    def field(self, key: str, value: object, depth: int = 0) -> JsonValue:
        """Return `value` as a JSON value, or None if it should be dropped."""
        if depth < MAX_DEPTH:
            if isinstance(value, Mapping):
                return self._mapping(key, value, depth)
            if isinstance(value, list | tuple | AbstractSet):
                return self._items(key, value, depth)
        if isinstance(value, bytes | bytearray):
            # No secret could be recognised in the hexadecimal form.
            text = bytes(value[:MAX_TEXT_CHARS]).decode("latin-1")
            if REDACTED in str(self._clean(key, text)):
                return REDACTED
        return self._clean(key, self._scalar(value))

    def text(self, key: str, text: str) -> str:
        """Return `text` after sanitising; ``[removed]`` if the sanitiser drops it."""
        cleaned = self._clean(
            key, text if type(text) is TruncatedStr else str.__str__(text)
        )
        if isinstance(cleaned, str):
            return cleaned
        return "[removed]" if cleaned is None else str(cleaned)

    def describe(self, value: object, convert: Callable[[object], str] = repr) -> str:
        """Return `value`, converted if necessary, as a truncated, unsanitised string."""
        if isinstance(value, str):
            return shortened(str.__str__(value))
        if isinstance(value, bytes | bytearray):
            return _hex(bytes(value[:MAX_BYTES_SHOWN]), len(value))
        try:
            return shortened(str.__str__(convert(value)))
        except Exception as exc:  # noqa: BLE001  # user code; counted
            return self._unreadable(value, exc)

    def _mapping(
        self, key: str, value: Mapping[object, object], depth: int
    ) -> JsonValue:
        try:
            pairs = list(itertools.islice(value.items(), MAX_ITEMS))
        except Exception as exc:  # noqa: BLE001  # user code; counted
            return self._unreadable(value, exc)
        cleaned: dict[str, JsonValue] = {}
        for inner, item in pairs:
            name = self.describe(inner)
            cleaned[name] = self.field(f"{key}.{name}", item, depth + 1)
        return cleaned

    def _items(
        self,
        key: str,
        value: Sequence[object] | AbstractSet[object],
        depth: int,
    ) -> JsonValue:
        try:
            items = list(itertools.islice(value, MAX_ITEMS))
        except Exception as exc:  # noqa: BLE001  # user code; counted
            return self._unreadable(value, exc)
        return [self.field(key, item, depth + 1) for item in items]

    def _scalar(self, value: object) -> JsonScalar:
        if value is None or isinstance(value, bool):
            return value
        if isinstance(value, int):
            return _integer(value)
        if isinstance(value, float):
            plain = float.__float__(value)
            return plain if math.isfinite(plain) else repr(plain)
        return self.describe(value)

    def _clean(self, key: str, value: JsonScalar) -> JsonValue:
        if isinstance(value, str) and "\x1b" in value:
            # A code between a name and its value would hide a secret from the sanitiser.
            value = type(value)(COLOUR_CODE.sub("", value))
        if value is None:
            return value
        try:
            cleaned = self._sanitise(key, value)
        except Exception:  # noqa: BLE001  # user code; fail closed
            self.failed_values += 1
            return _NOT_SANITISED
        if cleaned is None:
            return None
        if isinstance(cleaned, str) and isinstance(value, str):
            # The value is already truncated, and a mask may be longer than its secret.
            plain: JsonValue = shortened(
                str.__str__(cleaned), max(MAX_TEXT_CHARS, 2 * len(value))
            )
        else:
            plain = self._plain(cleaned)
        return (
            TruncatedStr(plain)
            if type(value) is TruncatedStr and type(plain) is str
            else plain
        )

    def _plain(self, value: AttributeValue) -> JsonValue:
        if isinstance(value, list | tuple):
            return [self._scalar(item) for item in value[:MAX_ITEMS]]
        return self._scalar(value)

    def _unreadable(self, value: object, exc: Exception) -> str:
        self.failed_values += 1
        return f"<{type(value).__name__}; reading it raised {error_type(exc)}>"


def shortened(text: str, limit_chars: int = MAX_TEXT_CHARS) -> str:
    """Truncate `text` to `limit_chars` and append its original length.

    JSON input stays valid JSON and is marked by the returned type instead of a suffix.
    """
    if len(text) <= limit_chars:
        return text
    if short := shorten_json(text, limit_chars):
        return TruncatedStr(short)
    return f"{text[:limit_chars]}… ({len(text)} characters)"


def _integer(value: int) -> int | str:
    plain = int.__int__(value)
    bits = plain.bit_length()
    # JSON parsers support at most 64 bits, and Python cannot format huge integers.
    return plain if bits <= _MAX_INT_BITS else f"<integer of {bits} bits>"


def _hex(shown: bytes, length: int) -> str:
    rest = f"… ({length} bytes)" if length > len(shown) else ""
    return f"0x{shown.hex()}{rest}"


@final
class JsonLineFormatter(logging.Formatter):
    """JSON Lines formatter for both `logging` and structlog records.

    Fields, in order: ``timestamp`` (UTC, microseconds), ``level``, ``logger``, ``message``,
    ``service``; ``trace_id``, ``span_id`` and ``trace_sampled`` inside any span, sampled or
    not; the bound domain ids (``task.id`` etc.); `fields`; the fields of the logging call,
    renamed to ``field.<name>`` on a collision; ``error.type``, ``exception`` and ``stack``.

    `format` never raises: a value that cannot be formatted is replaced by a description and
    counted in `failed_values`.

    Args:
        service: Value of ``service.name``.
        fields: Constant fields added to every line.
        sanitise: Applied to every value from the logging call, exception or bound ids.
            The default redacts known secrets.
    """

    def __init__(
        self,
        *,
        service: str,
        fields: Mapping[str, str] | None = None,
        sanitise: Sanitise | None = None,
    ) -> None:
        super().__init__()
        self._service = service
        self._fields = dict(fields or {})
        self._cleaner = LogValueNormaliser(sanitise)

    @property
    def failed_values(self) -> int:
        return self._cleaner.failed_values

    @override
    def format(self, record: logging.LogRecord) -> str:
        """Return `record` as one JSON line without a trailing newline."""
        try:
            return _dump(self._entry(record))
        except Exception as exc:  # noqa: BLE001  # a log call must not fail its caller
            return _dump(self._fallback_entry(record, exc))

    def entry(self, record: logging.LogRecord) -> dict[str, JsonValue]:
        """Return the fields of the line for `record`. Never raises."""
        try:
            return self._entry(record)
        except Exception as exc:  # noqa: BLE001  # a log call must not fail its caller
            return self._fallback_entry(record, exc)

    def lone_message(self, record: logging.LogRecord) -> str | None:
        """Return the message, or None if the line has further fields or a truncated one.

        The fields that every line has, and those of the span, do not count.
        """
        if (
            self._fields
            or record.exc_info
            or record.stack_info
            or not _PLAIN_RECORD_ATTRIBUTES.issuperset(vars(record))
            or bound_ids()
        ):
            return None
        message = self._message(record, None)
        return None if type(message) is TruncatedStr else message

    def _fallback_entry(
        self, record: logging.LogRecord, exc: Exception
    ) -> dict[str, JsonValue]:
        self._cleaner.failed_values += 1
        head = _head(record)
        head["message"] = f"[failed to format log record: {error_type(exc)}]"
        return head

    def _entry(self, record: logging.LogRecord) -> dict[str, JsonValue]:
        event = record.msg if hasattr(record, "_logger") else None
        is_structlog = isinstance(event, dict)
        call_fields = event if isinstance(event, dict) else vars(record)
        entry = _head(record)
        entry["message"] = self._message(record, call_fields if is_structlog else None)
        entry["service"] = self._service
        entry |= _trace_fields()
        for key, value in bound_ids().items():
            entry[key] = self._cleaner.field(key, value)
        entry |= self._fields
        skipped = _NOT_FIELDS if is_structlog else _RECORD_ATTRIBUTES
        self._add_call_fields(entry, call_fields, skipped)
        exc = _exception(call_fields.get("exc_info"))
        if exc is not None:
            self._add_exception(entry, exc)
        if stack := call_fields.get("stack" if is_structlog else "stack_info"):
            entry["stack"] = self._cleaner.text("stack", _truncate_stack(str(stack)))
        if truncated := [key for key, value in entry.items() if _has_truncated(value)]:
            entry[attr.TRUNCATED] = truncated
        return {key: value for key, value in entry.items() if value is not None}

    def _message(
        self, record: logging.LogRecord, event: Mapping[str, object] | None
    ) -> str:
        if event is None and _formats_itself(record):
            try:
                own = self._cleaner.describe(record.getMessage())
            except Exception:  # noqa: BLE001  # user code; counted
                self._cleaner.failed_values += 1
            else:
                return self._cleaner.text("message", own)
        message = record.msg if event is None else event.get("event", "")
        args = record.args if event is None else event.get("positional_args")
        text = self._cleaner.describe(message, str)
        if args:
            text = self._interpolated(text, args)
        return self._cleaner.text("message", text)

    def _interpolated(self, text: str, args: object) -> str:
        try:
            return shortened(text % args)
        except Exception:  # noqa: BLE001  # bad placeholder, or user code
            self._cleaner.failed_values += 1
            return f"{text} {self._cleaner.describe(args)}"

    def _add_call_fields(
        self,
        entry: dict[str, JsonValue],
        call_fields: Mapping[str, object],
        skipped: Collection[str],
    ) -> None:
        reserved = _RESERVED | entry.keys()
        names = [key for key in call_fields if key not in skipped]
        values = {
            self._cleaner.describe(key): call_fields[key] for key in names[:MAX_ITEMS]
        }
        for name, value in self._cleaner.fields(values).items():
            if name not in reserved:
                entry[name] = value
            elif entry.get(name) != value:
                entry[f"field.{name}"] = value

    def _add_exception(self, entry: dict[str, JsonValue], exc: BaseException) -> None:
        entry[attr.ERROR_TYPE] = error_type(first_failure(exc) or exc)
        described: dict[str, JsonValue] = dict(self._exception_fields(exc))
        if isinstance(exc, BaseExceptionGroup):
            inner = itertools.islice(_leaves(exc), MAX_INNER_EXCEPTIONS)
            described["exceptions"] = [self._exception_fields(leaf) for leaf in inner]
        trace_text = _truncate_stack("".join(traceback.format_exception(exc)))
        described["stacktrace"] = self._cleaner.text("exception.stacktrace", trace_text)
        entry["exception"] = described

    def _exception_fields(self, exc: BaseException) -> dict[str, str]:
        kind = type(exc)
        return {
            "type": f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins."),
            "message": self._cleaner.text("exception.message", message_of(exc)),
        }


def _formats_itself(record: logging.LogRecord) -> bool:
    return getattr(record.getMessage, "__func__", None) is not _GET_MESSAGE


def _has_truncated(value: JsonValue) -> bool:
    if isinstance(value, dict):
        return any(map(_has_truncated, value.values()))
    if isinstance(value, list):
        return any(map(_has_truncated, value))
    return type(value) is TruncatedStr


def _head(record: logging.LogRecord) -> dict[str, JsonValue]:
    moment = datetime.fromtimestamp(record.created, UTC)
    return {
        "timestamp": moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
        "level": record.levelname.lower(),
        "logger": record.name,
    }


def _trace_fields() -> dict[str, JsonValue]:
    context = trace.get_current_span().get_span_context()
    if not context.is_valid:
        return {}
    return {
        "trace_id": f"{context.trace_id:032x}",
        "span_id": f"{context.span_id:016x}",
        "trace_sampled": context.trace_flags.sampled,
    }


def _exception(exc_info: object) -> BaseException | None:
    if isinstance(exc_info, BaseException):
        return exc_info
    if isinstance(exc_info, tuple):
        exceptions = (part for part in exc_info if isinstance(part, BaseException))
        return next(exceptions, None)
    # structlog's exc_info=True: formatting runs synchronously in the caller's except
    # block.
    return sys.exc_info()[1] if exc_info else None


def _leaves(exc: BaseException) -> Iterator[BaseException]:
    if isinstance(exc, BaseExceptionGroup):
        for inner in exc.exceptions:
            yield from _leaves(inner)
    else:
        yield exc


def _truncate_stack(text: str) -> str:
    if len(text) <= MAX_STACK_CHARS:
        return text
    return f"({len(text)} characters) …{text[-MAX_STACK_CHARS:]}"


def _dump(entry: Mapping[str, JsonValue]) -> str:
    # ASCII output is safe for any terminal, encoding and line splitter.
    return json.dumps(entry, ensure_ascii=True, allow_nan=False)
