"""Settings files: reading them, and describing what is wrong with them.

They are JSON, which may have comments, or TOML.
"""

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
"""Largest file that is read by default."""

_TEXT: Final = r'"[^"\\\r\n]*(?:\\.[^"\\\r\n]*)*"?'
_COMMENT: Final = re.compile(
    rf"{_TEXT}|//[^\r\n]*|/\*.*?(?:(?P<end>\*/)|\Z)", re.DOTALL
)
_LAST_COMMA: Final = re.compile(rf"{_TEXT}|[\[{{,]\s*,|,(?=\s*[\]}}])", re.DOTALL)
_TOML_PLACE: Final = re.compile(r"at line (\d+), column (\d+)")
_THOUSANDS: Final = re.compile(r"""\b(\w++)["']?\s*[:=]\s*["']?([1-9]\d{0,2})\.000\b""")

_Model = TypeVar("_Model", bound="BaseModel")


def read_model(model: type[_Model], path: Path, *, max_bytes: int) -> _Model:
    """Return the settings in a file as a pydantic model.

    Raises:
        ConfigError: As for `read_settings`, or with every invalid setting.
    """
    from pydantic import ValidationError  # noqa: PLC0415  # not a dependency of the stack

    data = _read(path, max_bytes)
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
    """Return the settings in a file; see `parse_settings`.

    Raises:
        ConfigError: It cannot be read, is larger than `max_bytes`, or `parse_settings`
            refuses it.
    """
    return parse_settings(_read(path, max_bytes), path)


def read_text(path: Path, *, max_bytes: int = MAX_SETTINGS_BYTES) -> str:
    """Return the text of a file, without its byte-order mark.

    Raises:
        ConfigError: It cannot be read, is larger than `max_bytes`, or is not UTF-8.
    """
    return decode_text(_read(path, max_bytes), path)


def _read(path: Path, max_bytes: int) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(max_bytes + 1)
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be read ({exc.strerror})") from exc
    if len(data) > max_bytes:
        raise ConfigError(f"{path}: larger than {max_bytes} bytes")
    return data


def parse_settings(data: bytes, path: Path) -> dict[str, object]:
    """Return the settings in `data`, with JSON's types.

    They are TOML if the name of `path` says so; dates become text. Otherwise they are
    JSON, which may have ``//`` and ``/* */`` comments and a comma after the last item.
    Both are UTF-8, with or without a byte-order mark.

    Raises:
        ConfigError: They are malformed; names `path`, line, column and cause.
    """
    text = decode_text(data, path)
    is_toml = path.suffix.lower() == ".toml"
    try:
        settings = _parse_toml(text) if is_toml else _parse_json(text)
    except json.JSONDecodeError as exc:
        # Some causes end in "at", before the position.
        place = f"(at line {exc.lineno}, column {exc.colno})"
        cause = f"{exc.msg.removesuffix(' at')} {place}"
        cause += _invisible_at(text, exc.lineno, exc.colno)
        raise ConfigError(f"{path}: not JSON: {cause}") from exc
    except (RecursionError, ValueError) as exc:
        language = "TOML" if is_toml else "JSON"
        at = _TOML_PLACE.search(str(exc))
        note = _invisible_at(text, int(at[1]), int(at[2])) if at else ""
        raise ConfigError(f"{path}: not {language}: {exc}{note}") from exc
    if not isinstance(settings, dict):
        raise ConfigError(f"{path}: not a JSON object")
    _check_keys(settings, text, path)
    return settings


def _invisible_at(text: str, line: int, column: int) -> str:
    """Return the end of a message that names an invisible character at a position."""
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
    """Return UTF-8 as text, without its byte-order mark.

    Raises:
        ConfigError: It is something else; names `path` and the position.
    """
    # A settings file begins with an ASCII character or a byte-order mark.
    if data.startswith((b"\xff\xfe", b"\xfe\xff")) or b"\0" in data[:2]:
        encoding = "UTF-32" if b"\0\0" in data[:4] else "UTF-16"
        raise ConfigError(f"{path}: is in {encoding}; save it as UTF-8")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as exc:
        before = exc.object[: exc.start].decode().split("\n")
        place = f"(at line {len(before)}, column {len(before[-1]) + 1})"
        byte = exc.object[exc.start]
        raise ConfigError(
            f"{path}: not UTF-8: byte 0x{byte:02x} {place}; save it as UTF-8"
        ) from exc


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return the end of a message about an unknown name: a suggestion, or nothing."""
    close = get_close_matches(name, list(known), n=1)
    return f"; did you mean {close[0]}?" if close else ""


def no_such_setting(name: str, known: Iterable[str]) -> str:
    """Return the message about a setting that is not `known`."""
    return f"there is no such setting{did_you_mean(name, known)}"


def number_problem(value: object, default: float) -> str | None:
    """Return why `value` cannot replace `default`, a number or a boolean, if so."""
    match default:
        case bool():
            fits, expected = isinstance(value, bool), "true or false"
        case int():
            fits, expected = type(value) is int, "a whole number"
        case _:
            fits, expected = type(value) in {int, float}, "a number"
    return None if fits else f"{value!r} is not {expected}"


def validation_problems(
    error: "ValidationError", known: Iterable[str]
) -> Iterator[str]:
    """Yield a message for each setting that a pydantic model refuses.

    Args:
        error: Of the model.
        known: The names of the model's settings.
    """
    for problem in error.errors(include_url=False, include_input=False):
        place = ".".join(str(part) for part in problem["loc"]) or "file"
        text = problem["msg"].removeprefix("Value error, ")
        if problem["type"] == "extra_forbidden":
            text = no_such_setting(str(problem["loc"][0]), known)
        yield f"{place}: {text}"


def _parse_toml(text: str) -> object:
    return json.loads(json.dumps(tomllib.loads(text), default=str))


def _parse_json(text: str) -> object:
    # Each character keeps its place, for the line and column of an error.
    without_comments = _COMMENT.sub(_blank_comment, text)
    return json.loads(_LAST_COMMA.sub(_blank_comma, without_comments))


def _blank_comment(found: re.Match[str]) -> str:
    is_comment = found[0].startswith("//") or found["end"] is not None
    return re.sub(r"[^\r\n]", " ", found[0]) if is_comment else found[0]


def _blank_comma(found: re.Match[str]) -> str:
    return " " if found[0] == "," else found[0]
