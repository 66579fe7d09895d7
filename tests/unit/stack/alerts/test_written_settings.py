"""Destinations as people write them, and the warnings about their empty secrets."""

from pathlib import Path

import pytest

from kit.stack.notifier import PAGE
from zerostate.cli.main import main
from zerostate.errors import ConfigError
from zerostate.stack.alerts.evaluation import state_changes, update_alerts
from zerostate.stack.alerts.formats.messages import email_payload, ntfy_payload
from zerostate.stack.alerts.rules import parse_rules
from zerostate.stack.pipelines.config.references import ReferenceExpander


def _parse(text):
    expander = ReferenceExpander({"BLANK": "", "TO": "[a@x.test, b@x.test]"})
    return parse_rules(text, Path("alerts.yaml"), expander)


def _email(**settings):
    settings = {"url": "smtp://mail", "from": "s@x.test", "to": "a@x.test"} | settings
    return "email:\n" + "".join(f"  {key}: {text}\n" for key, text in settings.items())


@pytest.mark.parametrize(
    "to",
    [
        "[a@x.test, b@x.test]",
        "a@x.test; b@x.test,",
        """'"Doe, A" <a@x.test>, B <b@x.test>'""",
        "${env:TO}",
    ],
)
def test_each_recipient_is_a_destination(to):
    destinations = _parse(_email(to=to)).destinations

    assert [each.settings.to for each in destinations] == ["a@x.test", "b@x.test"]


@pytest.mark.parametrize(
    ("url", "port", "expected"),
    [
        ("smtp://mail", 2525, "smtp://mail:2525"),
        ("mail", 465, "smtps://mail:465"),
        ("smtp://[::1]:25", 25, "smtp://[::1]:25"),
    ],
)
def test_separate_port_applies_to_the_url(url, port, expected):
    assert _parse(_email(url=url, port=port)).destinations[0].endpoint == expected


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"url": "smtp://mail:25", "port": 587}, "url has the port 25"),
        ({"port": 70_000}, "port: expected a number"),
        ({"to": "a@x.test B <b@x.test>"}, "to: expected an address"),
        ({"to": "[]"}, "to: expected an address"),
        ({"to": "${env:UNSET}"}, "UNSET is not set"),
        ({"password": "*abc"}, r"line 5: undefined alias or tag; text that starts"),
        ({"hello": "two words"}, "hello: expected a host name"),
    ],
)
def test_ambiguous_email_is_rejected(settings, problem):
    with pytest.raises(ConfigError, match=problem):
        _parse(_email(**settings))


@pytest.mark.parametrize(
    ("password", "expected"),
    [
        ("${env:UNSET}", "the variable UNSET is not set"),
        ("${env:BLANK}", "the variable BLANK is empty"),
        ("${file:blank}", "the file blank is empty"),
        *((each, "in quotes") for each in ("!abc", "!abc d", "&abc", "#abc")),
        ("''", "only one of username and password"),
    ],
)
def test_empty_secret_has_one_warning(tmp_path, monkeypatch, password, expected):
    monkeypatch.chdir(tmp_path)
    Path("blank").write_text("\n")
    text = _email(to="${env:TO}", username="u", password=password)

    [warning] = _parse(f"{text}slack: {PAGE}").warnings

    assert expected in warning
    assert "abc" not in warning


def test_deliberately_empty_value_has_no_warning():
    assert not _parse(_email(username="${env:U:-}", password="''")).warnings


@pytest.mark.parametrize("secret", ["${env:NO_SUCH_KEY}", "${file:NO_SUCH_KEY}"])
def test_check_names_a_missing_secret_but_succeeds(tmp_path, capsys, secret):
    file = tmp_path / "alerts.yaml"
    file.write_text(_email(username="u", password=secret))

    assert main(["alerts", "check", str(file), "--url", PAGE]) == 0

    output = capsys.readouterr()
    assert "1 warning" in output.out
    assert "NO_SUCH_KEY" in output.err


def test_ntfy_url_may_end_in_a_slash():
    [destination] = _parse(f"ntfy: {PAGE}/topic/").destinations

    payload = ntfy_payload(_fired("{ } | rate() > 0"), PAGE, destination.settings.url)

    assert (destination.endpoint, payload["topic"]) == (f"{PAGE}/", "topic")


def test_copied_discord_url_gets_a_version_that_counts_in_seconds():
    [destination] = _parse(f"discord: {PAGE}/api/webhooks/1/x").destinations

    assert destination.endpoint == f"{PAGE}/api/v10/webhooks/1/x?wait=true"


def _fired(expr, series=()):
    file = _parse(f"groups: [{{name: g, rules: [{{alert: A, expr: '{expr}'}}]}}]")
    [(_, rule)] = file.rules()
    alerts = update_alerts(rule, {}, {series: 1.0}, now_ns=1, interval_ns=1)
    return list(state_changes({}, alerts))


@pytest.mark.parametrize(
    ("spans", "series", "subject"),
    [
        ("", (("resource.service.name", "shop"),), "A in shop"),
        ('status = error && resource.service.name = "shop"', (), "A in shop"),
        ('status = error || resource.service.name = "shop"', (), "A"),
    ],
)
def test_subject_names_the_service(spans, series, subject):
    payload = email_payload(_fired(f"{{ {spans} }} | rate() > 0", series), PAGE)

    assert payload["subject"] == f"[ZeroState] Firing: {subject}"
