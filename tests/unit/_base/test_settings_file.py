"""Parsing and error reporting of JSON and TOML settings files."""

import codecs
from pathlib import Path

import pytest
from pydantic import BaseModel

from zerostate._base.settings_file import parse_settings, read_model, read_settings
from zerostate.errors import ConfigError

COMMENTED = """\
// alice's settings
{
  "url": "http://127.0.0.1/*:1", // where it is
  "text": "a \\" // b",
  /* from
     here */ "peers": [1, 2, /* three */ ],
  "chain": {"id": 5,},
}
"""
PARSED = {
    "url": "http://127.0.0.1/*:1",
    "text": 'a " // b',
    "peers": [1, 2],
    "chain": {"id": 5},
}
TOML = """\
url = "http://127.0.0.1/*:1"  # where it is
text = 'a " // b'
peers = [
  1,
  2,
]
[chain]
id = 5
"""


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8], ids=["plain", "marked"])
@pytest.mark.parametrize("end", ["\n", "\r\n"], ids=["unix", "windows"])
@pytest.mark.parametrize(
    ("name", "text"),
    [("a.json", COMMENTED), ("a", COMMENTED), ("a.toml", TOML), ("A.TOML", TOML)],
)
def test_comments_and_byte_order_mark_are_ignored(name, text, end, mark):
    data = mark + text.replace("\n", end).encode()

    assert parse_settings(data, Path(name)) == PARSED


def test_toml_date_becomes_string():
    assert parse_settings(b"until = 2027-01-02", Path("a.toml")) == {
        "until": "2027-01-02"
    }


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (
            b'{"a": 1,\n "b" 2}',
            "not JSON: Missing a colon after a name of object member (at line 2, column 6",
        ),
        (
            '/* a\n b */ {\n// c\n  "é": /* d */ x}'.encode(),
            "not JSON: Invalid value (at line 4, column 16)",
        ),
        (
            rb'{"a": "C:\data"}',
            "Invalid escape character in string (at line 1, column 10)",
        ),
        (b'{"a": 1 /* b}', "(at line 1, column 14)"),
        (b"{,}", "(at line 1, column 2)"),
        (b'{"a": [1,,]}', "not JSON: Invalid value (at line 1, column 10)"),
        (b"", "not JSON: The document is empty (at line 1, column 1)"),
        (b"[" * 100_000, "not JSON: "),
        (b"[1]", "not a JSON object"),
        (
            '{"é": 1,\n"é'.encode() + b'\xe9"}',
            "not UTF-8: byte 0xe9 (at line 2); save it as UTF-8",
        ),
        ("\ufeff{}".encode("utf-16-le")[:-1], "not UTF-16-LE: byte 0x7d (at line 1)"),
    ],
    ids=lambda value: value[:40] if isinstance(value, str) else "",
)
def test_parse_error_reports_cause_and_position(data, expected):
    with pytest.raises(ConfigError) as caught:
        parse_settings(data, Path("a.json"))

    assert str(caught.value).startswith("a.json: ")
    assert expected in str(caught.value)


def test_toml_error_reports_position():
    with pytest.raises(ConfigError) as caught:
        parse_settings(b"a = 1\nb = x", Path("a.toml"))

    message = "a.toml: not TOML: Invalid value (at line 2, column 5)"
    assert str(caught.value) == message


def test_missing_or_oversized_file_is_named_in_error(tmp_path):
    path = tmp_path / "a.json"
    with pytest.raises(ConfigError, match=r"a\.json: cannot be read \(No such file"):
        read_settings(path)

    path.write_text('{"a": 1}')
    assert read_settings(path, max_bytes=8) == {"a": 1}
    with pytest.raises(ConfigError, match=r"a\.json: larger than 7 bytes"):
        read_settings(path, max_bytes=7)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.json", '{\n"a":\u200b1}'),
        ("a.json", '{"b": {\n"a\u200b": 1}}'),
        ("a.toml", "b = 1\na\u200b = 1"),
        ("a.toml", "b = 1\na = 1\u200b"),
    ],
)
def test_invisible_character_is_named_with_its_line(name, text):
    with pytest.raises(ConfigError, match=r"line 2.*U\+200B \(ZERO WIDTH SPACE\)"):
        parse_settings(text.encode(), Path(name))


class _Limits(BaseModel):
    deposit: int | None = None
    ratio: float = 0


@pytest.mark.parametrize("value", ["5.000", '"5.000"'])
def test_integer_setting_with_a_thousands_point_is_rejected(tmp_path, value):
    path = tmp_path / "a.toml"
    path.write_text(f"ratio = 1.000\ndeposit = {value}")
    with pytest.raises(ConfigError, match=r"deposit: 5\.000 is ambiguous.*5000 or 5"):
        read_model(_Limits, path, max_bytes=100)

    path.write_text("ratio = 1.000\ndeposit = 5000 # was: deposit = 5.000")
    assert read_model(_Limits, path, max_bytes=100) == _Limits(deposit=5000, ratio=1)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le"])
def test_wide_encoding_with_byte_order_mark_is_read(encoding):
    data = '\ufeffname = "é"\r\n'.encode(encoding)

    assert parse_settings(data, Path("a.toml")) == {"name": "é"}
