"""``zerostate alerts``: list alerts and backtest alerting rules."""

import datetime as dt
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from zerostate._base.settings_file import read_text
from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import duration_ns_of, seconds_of
from zerostate.cli.output import print_json, print_lines, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.text import (
    columns,
    display_name,
    format_age,
    format_count,
    format_time,
    local_time,
    number,
)
from zerostate.errors import ConfigError, QueryError
from zerostate.stack.alerts.rules import parse_rules
from zerostate.stack.api.native.schemas import (
    AlertInstance,
    AlertStatus,
    CheckedRule,
    CheckedRules,
    Firing,
    Labelled,
    Silence,
    SilenceList,
)
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.units import NS_PER_S

_MAX_TEXT_COLUMNS: Final = 100

_SILENCES_PATH: Final = "/api/zs/triage/silences"

DEFAULT_SINCE: Final = "24h"

CHECK_TIMEOUT_S: Final = 600.0
"""Timeout for backtesting all rules of a file."""

MAX_SHOWN: Final = 20
"""Most recent alerts to print per rule. ``--json`` includes up to 1,000."""


async def list_alerts(*, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        status = await fetch_alerts(query)
    if as_json:
        print_json(status)
        return EXIT_OK
    if status["file"]:
        print_text(alert_table(status))
    else:
        print_notes(["no alerting rules are loaded; use 'zerostate up --alerts FILE'"])
    if not status["webhook"]:
        effect = (
            "alerts are only logged" if status["file"] else "no notifications are sent"
        )
        remedy = "add one with 'zerostate alerts add'"
        print_notes([f"no destination is configured, so {effect}; {remedy}"])
    if status["problem"]:
        print_notes(
            [f"reload failed, the previous rules remain active: {status['problem']}"]
        )
    if status["webhook"] and status["webhook"]["problem"]:
        problem = status["webhook"]["problem"]
        print_notes([f"cannot deliver notifications: {problem}"])
    print_notes(status.get("warnings", []))
    if (news := status.get("notifications")) and news["problem"]:
        print_notes([f"cannot check for incidents or errors: {news['problem']}"])
    return EXIT_OK


async def add_silence(
    pairs: list[str],
    duration: str,
    comment: str,
    *,
    start: str | None = None,
    url: str,
    as_json: bool,
) -> int:
    labels: dict[str, str] = {}
    for pair in pairs:
        name, _, value = map(str.strip, pair.partition("="))
        # The last two are the operators != and =~ of Alertmanager's matchers.
        if not (name and value) or name.endswith("!") or value.startswith("~"):
            raise ConfigError(
                f"expected LABEL=VALUE, such as service=shop, got {pair!r}"
            )
        if name in labels:
            raise ConfigError(f"label {name!r} is repeated; add one silence per value")
        labels[name] = value.removeprefix('"').removesuffix('"')
    params = {"labels": json.dumps(labels), "comment": comment}
    duration_s = seconds_of("--for", duration)
    params["duration"] = f"{duration_s}s"
    if start is not None:
        moment = parse_start(start, duration_s, dt.datetime.now(dt.UTC))
        params["start"] = moment.isoformat()
    async with open_query(url) as query:
        response = await query.request(f"{_SILENCES_PATH}/add", params, content="")
    silence = check_response(Silence, response, "a silence")
    if as_json:
        print_json(silence)
    else:
        _print_silences([silence])
    return EXIT_OK


def parse_start(text: str, duration_s: int, now: dt.datetime) -> dt.datetime:
    """Parse a delay, a time of day or an ISO 8601 time, which is local without a zone.

    A time of day means today, or tomorrow if the silence would have ended by `now`.

    Raises:
        ConfigError: `text` is none of these.
    """
    typed = re.sub(r" ?(UTC|Z)$", "Z", " ".join(text.upper().split()))
    typed = re.sub(r"(^|[ T])(\d:)", r"\g<1>0\2", typed)
    try:
        if re.match(r"\d{4}-", typed):
            return dt.datetime.fromisoformat(typed).astimezone(dt.UTC)
        if ":" not in typed:
            delay_ns = duration_ns_of("--start", "0" if typed == "NOW" else text)
            return now + dt.timedelta(seconds=delay_ns / NS_PER_S)
        time = dt.time.fromisoformat(typed)
        today = now.astimezone(time.tzinfo).date()
        days = (today + dt.timedelta(days=offset) for offset in (0, 1))
        starts = (dt.datetime.combine(day, time).astimezone(dt.UTC) for day in days)
        return next(
            each for each in starts if (now - each).total_seconds() < duration_s
        )
    except (ConfigError, ValueError, OverflowError, OSError) as error:
        raise ConfigError(
            f"--start: invalid value {text[:80]!r}; expected a time such as 22:00 or "
            "'2030-01-31 22:00', or a delay such as 30m"
        ) from error


async def list_silences(expire: str | None, *, url: str, as_json: bool) -> int:
    if expire is not None and not (expire.isascii() and expire.isalnum()):
        raise ConfigError(f"--expire: expected the ID of a silence, got {expire!r}")
    async with open_query(url) as query:
        response = await (
            query.request(f"{_SILENCES_PATH}/{expire}/expire", content="")
            if expire
            else query.request(_SILENCES_PATH)
        )
    body = check_response(SilenceList, response, "a list of silences")
    if as_json:
        print_json(body)
    elif silences := body["silences"] + body.get("pending", []):
        _print_silences(silences)
    else:
        print_notes(["no active silences"])
    return EXIT_OK


def _print_silences(silences: list[Silence]) -> None:
    rows = [("ID", "STATE", "FROM", "UNTIL", "LABELS", "COMMENT")]
    for each in silences:
        start = local_time(dt.datetime.fromisoformat(each["startsAt"]))
        until = local_time(dt.datetime.fromisoformat(each["endsAt"]))
        labels = " ".join(f"{name}={text}" for name, text in each["labels"].items())
        rows.append(
            (
                one_line(each["id"]),
                each.get("state", "active"),
                f"{start:%Y-%m-%d %H:%M %Z}",
                f"{until:%Y-%m-%d %H:%M %Z}",
                display_name(labels or "(erased by a deletion)", _MAX_TEXT_COLUMNS),
                one_line(each["comment"]),
            )
        )
    print_text(columns(rows))
    print_notes(f"{each['id']}: {each['hint']}" for each in silences if "hint" in each)


async def fetch_alerts(query: QueryClient) -> AlertStatus:
    """Fetch the rules and their alerts; raise `QueryError` if that is not supported."""
    response = await query.request("/api/zs/alerts")
    return check_response(AlertStatus, response, "a list of alerts")


def alert_table(status: AlertStatus) -> Iterator[str]:
    rows = [("STATE", "SINCE", "VALUE", "ALERT", "")]
    for rule in status["rules"]:
        for alert in rule["alerts"]:
            since = dt.datetime.fromisoformat(alert["since"]).timestamp()
            rows.append(
                (
                    alert["state"] + (" (silenced)" if alert.get("silenced") else ""),
                    format_time(int(since) * NS_PER_S),
                    "" if alert["state"] == "resolved" else _value(alert),
                    rule["alert"],
                    _listed_text(alert),
                )
            )
        if not rule["alerts"] or rule["lastError"]:
            problem = rule["lastError"] or ""
            rows.append(
                ("error" if problem else "inactive", "", "", rule["alert"], problem)
            )
    return columns(rows)


def _listed_text(alert: AlertInstance) -> str:
    has_text = any(map(alert["annotations"].get, ("summary", "description")))
    if alert["state"] != "resolved" or not has_text or not (at := alert.get("firedAt")):
        return alert_text(alert)
    fired_ns = int(dt.datetime.fromisoformat(at).timestamp()) * NS_PER_S
    return f"when it fired at {format_time(fired_ns)}: {alert_text(alert)}"


def _value(alert: AlertInstance) -> str:
    if alert["value"] is None:
        return "no data"
    is_estimate = alert["annotations"].get("estimated") == "true"
    value = number(alert["value"])
    return f"~{value}" if is_estimate else value


def alert_text(alert: Labelled) -> str:
    """Return an alert's summary, falling back to its description and then its labels."""
    annotations = alert["annotations"]
    text = (
        annotations.get("summary")
        or annotations.get("description")
        or ", ".join(
            f"{name}={value}"
            for name, value in alert["labels"].items()
            if name != "alertname"
        )
    )
    return display_name(text, _MAX_TEXT_COLUMNS) if text else ""


async def check_rules(file: Path, *, since: str | None, url: str, as_json: bool) -> int:
    """Validate and backtest a rules file, print the result, and return the exit code.

    Raises:
        ConfigError: The file or `since` is invalid.
        QueryError: `since` is set and the stack is unreachable.
    """
    since_s = seconds_of("--since", since or DEFAULT_SINCE)
    text = read_text(file)
    count = sum(1 for _ in parse_rules(text, file).rules())
    summary = f"{file}: OK, {format_count(count, 'rule')} found"
    if warnings := _secret_warnings(text, file):
        summary += f", {format_count(len(warnings), 'warning')}"
        print_notes(warnings)
    try:
        async with open_query(url) as query:
            rules = await backtest(query, text, since_s)
    except QueryError as error:
        if since is not None:
            raise
        if as_json:
            print_json({"rules": None})
        else:
            print_text([summary])
        print_notes([f"skipped evaluation against stored traces: {error}"])
        return EXIT_OK
    if as_json:
        print_json({"rules": rules})
    else:
        print_lines(
            [
                (summary, False),
                *((line, False) for line in report(rules, since or DEFAULT_SINCE)),
            ]
        )
    return EXIT_OK


def _secret_warnings(text: str, file: Path) -> list[str]:
    """Resolve the references. A failure is no error, because CI may lack the secrets."""
    try:
        return list(parse_rules(text, file, ReferenceExpander(os.environ)).warnings)
    except ConfigError as error:
        return [*parse_rules(text, file).warnings, *error.problems]


async def backtest(query: QueryClient, rules: str, since_s: int) -> list[CheckedRule]:
    """Evaluate the text of a rules file against the stack's stored traces."""
    response = await query.request(
        "/api/zs/alerts/check",
        {"since": f"{since_s}s"},
        content=rules,
        timeout_s=CHECK_TIMEOUT_S,
    )
    return check_response(CheckedRules, response, "a list of rules")["rules"]


def report(rules: list[CheckedRule], since: str) -> Iterator[str]:
    yield f"In the last {since}:"
    for rule in rules:
        name, fired = display_name(rule["alert"], _MAX_TEXT_COLUMNS), rule["fired"]
        if rule["error"]:
            yield f"{name}: {one_line(rule['error'])}"
            continue
        if (spans := rule.get("spans", "finished")) != "finished":
            yield f"{name}: not backtested; {one_line(spans)} spans have no history"
            continue
        times = (
            f"have fired {format_count(len(fired), 'time')}"
            if fired
            else "not have fired"
        )
        yield f"{name}: would {times}"
        if interval_s := rule.get("widenedIntervalSeconds"):
            yield f"  approximate: evaluated only every {format_age(interval_s)}"
        if len(fired) > MAX_SHOWN:
            yield f"  … showing the last {MAX_SHOWN}:"
        for alert in fired[-MAX_SHOWN:]:
            yield f"  {_format_period(alert)}  {alert_text(alert)}"


def _format_period(alert: Firing) -> str:
    start = dt.datetime.fromisoformat(alert["startsAt"])
    started = f"{local_time(start):%Y-%m-%d %H:%M:%S %Z}"
    if not alert["endsAt"]:
        return f"{started}, still firing"
    end = dt.datetime.fromisoformat(alert["endsAt"])
    return f"{started} for {format_age((end - start).total_seconds())}"
