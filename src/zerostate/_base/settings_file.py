"""Parsing and error reporting for settings files in TOML, or JSON with comments."""

import json
import re
import tomllib
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar, get_args

from zerostate._base.control_characters import (
    describe_invisible,
    looks_ascii_but_is_not,
)
from zerostate.errors import ConfigError

if TYPE_CHECKING:
    from pydantic import BaseModel, ValidationError

MAX_SETTINGS_BYTES: Final = 1 << 20

_JSON_ERROR: Final = re.compile(r"Parse error at offset (\d+): (.*?)\.?$")
_POSITION: Final = re.compile(r"at line (\d+), column (\d+)")
_THOUSANDS: Final = re.compile(r"""\b(\w++)["']?\s*[:=]\s*["']?([1-9]\d{0,2})\.000\b""")

_Model = TypeVar("_Model", bound="BaseModel")


def read_model(model: type[_Model], path: Path, *, max_bytes: int) -> _Model:
    """Return the settings in a file as a pydantic model.

    Raises:
        ConfigError: As for `read_settings`, or validation failed; lists every error.
    """
    from pydantic import ValidationError  # noqa: PLC0415  # not a dependency of the stack

    data = read_bytes(path, max_bytes)
    settings = parse_settings(data, path)
    # pydantic would convert 5.000, which is 5000 in many locales, to the integer 5.
    for name, digits in _THOUSANDS.findall(decode_text(data, path)):
        value = settings.get(name)
        is_converted = isinstance(value, float) or value == f"{digits}.000"
        field = model.model_fields.get(name)
        if is_converted and field and _is_integer_type(field.annotation):
            raise ConfigError(
                f"{name}: {digits}.000 is ambiguous, because '.' can separate thousands"
                f" or decimals: write {digits}000 or {digits}"
            )
    try:
        return model.model_validate_json(json.dumps(settings))
    except ValidationError as exc:
        raise ConfigError(*validation_problems(exc, model.model_fields)) from exc


def _is_integer_type(annotation: object) -> bool:
    return annotation is int or any(map(_is_integer_type, get_args(annotation)))


def read_settings(
    path: Path, *, max_bytes: int = MAX_SETTINGS_BYTES
) -> dict[str, object]:
    """Read and parse a settings file; see `parse_settings`.

    Raises:
        ConfigError: The file is unreadable, larger than `max_bytes`, or malformed.
    """
    return parse_settings(read_bytes(path, max_bytes), path)


def read_text(path: Path, *, max_bytes: int = MAX_SETTINGS_BYTES) -> str:
    """Return the text of a file, without its byte-order mark.

    Raises:
        ConfigError: The file is unreadable, larger than `max_bytes`, or not Unicode.
    """
    return decode_text(read_bytes(path, max_bytes), path)


def read_bytes(path: Path, max_bytes: int) -> bytes:
    """Return a file's content; raise `ConfigError` if it is unreadable or too large."""
    try:
        with path.open("rb") as file:
            data = file.read(max_bytes + 1)
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be read ({exc.strerror})") from exc
    if len(data) > max_bytes:
        raise ConfigError(f"{path}: larger than {max_bytes} bytes")
    return data


def parse_settings(data: bytes, path: Path) -> dict[str, object]:
    """Parse `data` into JSON-compatible values.

    A ``.toml`` file is parsed as TOML, with dates converted to strings. Any other file
    is parsed as JSON that may have ``//`` and ``/* */`` comments and trailing commas.
    For the encodings, see `decode_text`.

    Raises:
        ConfigError: The data is malformed; reports the path, line, column and cause.
    """
    text = decode_text(data, path)
    is_toml = path.suffix.lower() == ".toml"
    try:
        settings = _parse_toml(text) if is_toml else _parse_json(text)
    except (RecursionError, ValueError) as exc:
        language = "TOML" if is_toml else "JSON"
        at = _POSITION.search(str(exc))
        note = _invisible_at(text, int(at[1]), int(at[2])) if at else ""
        raise ConfigError(f"{path}: not {language}: {exc}{note}") from exc
    if not isinstance(settings, dict):
        raise ConfigError(f"{path}: not a JSON object")
    _check_keys(settings, text, path)
    return settings


def _invisible_at(text: str, line: int, column: int) -> str:
    """Return a message suffix that names the invisible character at a position, if any."""
    char = "".join(text.split("\n")[line - 1 : line])[column - 1 : column]
    return (
        f"; remove the {describe_invisible(char)}" if describe_invisible(char) else ""
    )


def _check_keys(settings: dict[str, object], text: str, path: Path) -> None:
    """Reject a key that looks like ASCII but contains an invisible character."""
    pending = [settings]
    while pending:
        for key, value in pending.pop().items():
            # A key with an escape sequence is not in the text, and is deliberate.
            if looks_ascii_but_is_not(key) and (index := text.find(key)) >= 0:
                line = text.count("\n", 0, index) + 1
                raise ConfigError(
                    f"{path}: line {line}: remove the {describe_invisible(key)} from"
                    f" the key {key[:80]!r}"
                )
            if isinstance(value, dict):
                pending.append(value)


def decode_text(data: bytes, path: Path) -> str:
    """Decode UTF-8, UTF-16 as PowerShell's ``>`` writes it, or UTF-32.

    Raises:
        ConfigError: `data` is none of these; reports the path and line.
    """
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as exc:
        line = exc.object.count(b"\n", 0, exc.start) + 1
        raise ConfigError(
            f"{path}: not {exc.encoding.upper()}: byte 0x{exc.object[exc.start]:02x}"
            f" (at line {line}); save it as UTF-8"
        ) from exc


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return a message suffix that suggests a close match for `name`, or ""."""
    close = get_close_matches(name, list(known), n=1)
    return f"; did you mean {close[0]}?" if close else ""


def no_such_setting(name: str, known: Iterable[str]) -> str:
    return f"there is no such setting{did_you_mean(name, known)}"


def number_problem(value: object, default: float) -> str | None:
    """Return an error message if `value` lacks the numeric or boolean type of `default`."""
    match default:
        case bool():
            is_valid, expected = isinstance(value, bool), "true or false"
        case int():
            is_valid, expected = type(value) is int, "a whole number"
        case _:
            is_valid, expected = type(value) in {int, float}, "a number"
    return None if is_valid else f"{value!r} is not {expected}"


def validation_problems(
    error: "ValidationError", known: Iterable[str]
) -> Iterator[str]:
    """Yield one message per validation error; `known` names are used for suggestions."""
    for problem in error.errors(include_url=False, include_input=False):
        position = ".".join(str(part) for part in problem["loc"]) or "file"
        text = problem["msg"].removeprefix("Value error, ")
        if problem["type"] == "extra_forbidden":
            text = no_such_setting(str(problem["loc"][0]), known)
        yield f"{position}: {text}"


def _parse_toml(text: str) -> object:
    return json.loads(json.dumps(tomllib.loads(text), default=str))


def _parse_json(text: str) -> object:
    """Parse JSON with comments; errors give their position as those of `tomllib` do."""
    import rapidjson  # noqa: PLC0415  # not a dependency of the telemetry library

    mode = rapidjson.PM_COMMENTS | rapidjson.PM_TRAILING_COMMAS
    try:
        return rapidjson.loads(text, parse_mode=mode)
    except ValueError as exc:
        if (error := _JSON_ERROR.match(str(exc))) is None:
            raise
        lines = text.encode()[: int(error[1])].decode(errors="ignore").split("\n")
        position = f"at line {len(lines)}, column {len(lines[-1]) + 1}"
        raise ValueError(f"{error[2]} ({position})") from exc
