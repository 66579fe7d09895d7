from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.pipelines.settings import (
    Duration,
    SettingsReader,
    parse_duration,
)
from zerostate.units import NS_PER_MS, NS_PER_S

FIVE_SECONDS = Duration(5 * NS_PER_S)


@dataclass(frozen=True)
class Tls:
    insecure: bool = False


@dataclass(frozen=True)
class Example:
    endpoint: str
    timeout: Duration = FIVE_SECONDS
    compression: Literal["gzip", "none"] = "gzip"
    tls: Tls = Tls()
    headers: dict[str, str] | None = None
    codes: tuple[int, ...] = ()
    value: object = None


def read(text: str) -> Example:
    source = YamlDocument(text, Path("c.yaml"))
    return SettingsReader(source).read(Example, source.root, "exporters.example")


def test_omitted_settings_use_defaults() -> None:
    assert read("endpoint: a") == Example("a")


def test_all_field_types_are_parsed() -> None:
    text = """
endpoint: 127.0.0.1:4317
timeout: 1m30s
compression: NONE
tls: {insecure: True}
headers: {a: 1, b: "x"}
codes: [503, 0x10]
value: "8"
"""
    assert read(text) == Example(
        "127.0.0.1:4317",
        Duration(90 * NS_PER_S),
        "none",
        Tls(insecure=True),
        {"a": "1", "b": "x"},
        (503, 16),
        "8",
    )


def test_untyped_value_follows_yaml_tag() -> None:
    values = [
        read(f"{{endpoint: a, value: {text}}}").value for text in ("8", "0.5", "yes!")
    ]
    assert values == [8, 0.5, "yes!"]


def test_all_problems_are_reported_together() -> None:
    with pytest.raises(ConfigError) as caught:
        read("timeout: 5\nendpont: a\ntls: {insecure: maybe}\ncompression: zip")
    assert caught.value.problems == (
        (
            "c.yaml: line 2: exporters.example: endpont is not a supported setting; "
            "did you mean endpoint?"
        ),
        (
            "c.yaml: line 1: exporters.example.timeout: expected a duration such as 500ms or "
            "1m30s, found “5”"
        ),
        (
            "c.yaml: line 3: exporters.example.tls.insecure: expected true or false, found "
            "“maybe”"
        ),
        (
            "c.yaml: line 4: exporters.example.compression: expected one of gzip, none, found "
            "“zip”"
        ),
        "c.yaml: line 1: exporters.example: endpoint is missing",
    )


@pytest.mark.parametrize(
    ("text", "expected_ns"),
    [
        ("0", 0),
        ("1.5s", 1_500 * NS_PER_MS),
        ("1h2m", 3720 * NS_PER_S),
        ("200ms", 200 * NS_PER_MS),
    ],
)
def test_durations_use_go_syntax(text: str, expected_ns: int) -> None:
    assert parse_duration(text) == expected_ns


@pytest.mark.parametrize("text", ["", "5", "s", "1 s", "1s!", "-1s"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="a duration such as"):
        parse_duration(text)


def test_invalid_value_is_not_also_reported_missing() -> None:
    with pytest.raises(ConfigError) as caught:
        read("endpoint: [a]\ncompression: gzp")
    assert caught.value.problems == (
        "c.yaml: line 1: exporters.example.endpoint: expected text, found a list",
        (
            "c.yaml: line 2: exporters.example.compression: expected one of gzip, none, "
            "found “gzp”"
        ),
    )
