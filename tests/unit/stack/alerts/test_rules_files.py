"""Parsing and validation of rules files."""

import codecs

import pytest

from architecture.repository import ROOT
from kit.stack.alerts import rules
from zerostate.errors import ConfigError
from zerostate.stack.alerts import WatchedRules
from zerostate.units import NS_PER_S

_RULE = """\
groups:
  - name: shop
    rules:
      - alert: Failures
        expr: ({ status = error } | rate()) > 0.1
"""


def test_rule_defaults():
    [(group, rule)] = rules(_RULE).rules()

    assert (group.name, group.interval_ns, group.offset_ns) == (
        "shop",
        60 * NS_PER_S,
        15 * NS_PER_S,
    )
    assert (rule.name, rule.range_ns, rule.hold_ns) == ("Failures", 300 * NS_PER_S, 0)


def test_durations_use_prometheus_syntax():
    text = _RULE + "        for: 1h30m\n        range: 1d\n"
    [(_, rule)] = rules(text).rules()

    assert rule.hold_ns == 5_400 * NS_PER_S
    assert rule.range_ns == 86_400 * NS_PER_S


@pytest.mark.parametrize(
    "data",
    [
        codecs.BOM_UTF8 + _RULE.encode(),
        _RULE.replace("\n", "\r\n").encode(),
        _RULE.rstrip().encode(),
        b"---\n" + _RULE.encode() + b"...\n",
    ],
)
def test_bom_crlf_and_document_markers_are_accepted(tmp_path, data):
    path = tmp_path / "alerts.yaml"
    path.write_bytes(data)

    assert WatchedRules(path).rules == rules(_RULE)


def test_example_rules_file_is_valid():
    example = WatchedRules(ROOT / "examples" / "alerts.yaml").rules

    assert {rule.name for _, rule in example.rules()} >= {"ManyErrors", "NoSpans"}


def _with(**fields: str) -> str:
    return _RULE + "".join(f"        {name}: {text}\n" for name, text in fields.items())


_SECOND = """\
      - alert: Failures
        expr: ({ status = error } | rate()) > 0.2
"""


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("", None, "is empty; expected groups:"),
        ("- a\n", 1, "expected names, found a list"),
        ("group:\n", 1, "did you mean groups?"),
        ("groups: 1\n", 1, "groups: expected a list"),
        ("groups:\n  - rules: []\n", 2, "name is missing"),
        (_RULE.replace("    rules", "\trules"), 3, "tab"),
        (_RULE.replace("({", "{"), 5, "put the text after expr: in quotes"),
        (_RULE.replace("> 0.1", ""), 5, "a comparison, such as"),
        (_RULE.replace("rate()", "rat()"), 5, "expr: column 23: expected"),
        (_RULE.replace("rate()", "compare({})"), 5, "compare(…) is not supported"),
        (_with(record="a"), 6, "record is not a supported setting"),
        (_RULE + _SECOND, 6, "line 4 has the same name and labels"),
        (_with(severity="page"), 6, "severity is not a supported setting"),
        (_with(**{"for": "soon"}), 6, "for: 'soon' is not a duration"),
        (_with(range="0"), 6, "must be at least 1s"),
        (_with(annotations="text"), 6, "annotations: expected names"),
        (_RULE.replace("Failures", "a: b"), 4, "colon"),
        (_with(annotations="{a: [b]}"), 6, "annotations: a: expected text"),
        (_with(annotations='{a: "{{ $labels.job }}"}'), 6, "unknown label “job”"),
        (_with(annotations='{a: "{{ .Labels }}"}'), 6, "expected {{ $value }}"),
        (_with(annotations='{a: "{{ $value | round }}"}'), 6, "humanizePercentage"),
        (_RULE + "groups: []\n", 6, "groups is given twice"),
        (_RULE + "webhook: example.org\n", 6, "webhook: expected an HTTP URL"),
        ("[" * 5_000, None, "nested too deeply"),
        ("a: \x07", 1, "invisible character U+0007"),
    ],
)
def test_errors_include_file_line_and_expectation(text, line, message):
    with pytest.raises(ConfigError) as caught:
        rules(text)

    [problem] = caught.value.problems
    location = "alerts.yaml: " if line is None else f"alerts.yaml: line {line}: "
    assert problem.startswith(location)
    assert message in problem


def test_all_errors_are_reported_together():
    text = _RULE.replace("> 0.1", "") + _SECOND + "        for: 1.500s\nwebhook: x"

    with pytest.raises(ConfigError) as caught:
        rules(text)

    assert len(caught.value.problems) == 3


def test_invalid_webhook_url_is_not_echoed():
    with pytest.raises(ConfigError) as caught:
        rules(_RULE + "webhook: htps://hooks.example/T0/secret\n")

    assert "secret" not in str(caught.value)
