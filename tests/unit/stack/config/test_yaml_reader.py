"""Invisible characters in YAML are named, with the line that an editor shows."""

from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlDocument

PREAMBLE = "# no\u00a0break\na: 'x\u2028y'\nb:\n"


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("lines", "name"),
    [
        ("\u00a0\u00a0c: 1\n  d: 2", "U+00A0 (NO-BREAK SPACE)"),
        ("\u00a0\u00a0c: 1", "U+00A0"),
        ("  c:\u00a01\n  d: 2", "U+00A0"),
        ("  c:\u00a01", "U+00A0"),
        ("  -\u00a0c", "U+00A0"),
        ("  c: password\u00a0", "U+00A0"),
        ("  c: pass\u200bword", "U+200B (ZERO WIDTH SPACE)"),
        ("\ufeffc: 1", "U+FEFF"),
        ("  c: \x1b", "U+001B (control character)"),
    ],
)
def test_invisible_character_is_named_with_its_line(lines, name, newline):
    with pytest.raises(ConfigError) as caught:
        YamlDocument((PREAMBLE + lines).replace("\n", newline), Path("c.yaml"))

    assert str(caught.value).startswith(f"c.yaml: line 4: invisible character {name}")


def test_harmless_invisible_character_is_not_blamed_for_a_syntax_error():
    with pytest.raises(ConfigError, match="line 4: not YAML"):
        YamlDocument(PREAMBLE + "  c: d: e", Path("c.yaml"))


@pytest.mark.parametrize("value", ["above 5\u00a0%", "\U0001f469\u200d\U0001f4bb"])
def test_prose_keeps_its_invisible_characters(value):
    source = YamlDocument(f"a: {value}", Path("c.yaml"))
    assert source.entries(source.root, (), "file")["a"].value == value
