"""The alerts HTTP API."""

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final, cast, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate._base.settings_file import MAX_SETTINGS_BYTES, decode_text
from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError, InvalidQueryError, QueryError
from zerostate.stack.access.denials import denial
from zerostate.stack.alerts.alerting import Alerting, Evaluation
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.history import (
    BacktestRange,
    FiringPeriod,
    backtest_interval_ns,
    firing_periods,
    value_history,
)
from zerostate.stack.alerts.identity import restored_labels
from zerostate.stack.alerts.masking import masked_values
from zerostate.stack.alerts.measurement import Measurement
from zerostate.stack.alerts.measurement_kinds import measurement_of
from zerostate.stack.alerts.notifications import (
    ERROR_GROUP,
    INCIDENT,
    Delivery,
    format_time,
)
from zerostate.stack.alerts.queue_measurement import SharedFigures
from zerostate.stack.alerts.rules import Group, Rule, parse_rules
from zerostate.stack.alerts.search_link import log_filters, search_query
from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.api.native.destinations import audit_destination
from zerostate.stack.api.native.schemas import (
    AlertInstance,
    AlertStatus,
    Backtest,
    CheckedRule,
    CheckedRules,
    Firing,
    RuleDefinition,
    RuleHistory,
    RuleStatus,
    SentNotification,
    SentNotifications,
    TrialDeliveries,
)
from zerostate.stack.api.params import get_param, parse_duration_ns, read_body
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.queues.stored import StoredQueues
from zerostate.stack.store import LogReader, Reader
from zerostate.units import NS_PER_S

DEFAULT_SINCE_NS: Final = 24 * 3600 * NS_PER_S

_STATES_BY_SEVERITY: Final = (State.FIRING, State.PENDING, State.RESOLVED)


@final
class AlertsApi:
    """The routes under ``/api/zs/alerts``. Errors use the Jaeger v3 envelope."""

    def __init__(
        self,
        alerting: Alerting | AlertingService | None,
        reader: Reader,
        oldest_ns: Callable[[], int],
        clock: Clock | None = None,
        queues: StoredQueues | None = None,
        *,
        logs: LogReader | None = None,
    ) -> None:
        """`alerting` is None without rules; `oldest_ns` returns the earliest stored start time."""
        self._source = alerting
        self._reader = reader
        self._queues = queues
        self._logs = logs
        self._oldest_ns = oldest_ns
        self._clock = clock or SystemClock()

    @property
    def _alerting(self) -> Alerting | None:
        source = self._source
        return source.alerting if isinstance(source, AlertingService) else source

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/alerts", v3_errors(self._list), methods=["GET"]),
            Route("/api/zs/alerts/check", v3_errors(self._check), methods=["POST"]),
            Route("/api/zs/alerts/history", v3_errors(self._history), methods=["GET"]),
            Route("/api/zs/alerts/notifications", v3_errors(self._notifications)),
            Route(
                "/api/zs/triage/alerts/test", v3_errors(self._test), methods=["POST"]
            ),
        ]

    async def _test(self, request: Request) -> Response:
        if self._alerting is None:
            return json_response(trial_json([], []))
        watched = self._alerting.watched
        warnings = list(watched.rules.warnings)
        if watched.problem:
            warnings.append(f"the previous file was tested: {watched.problem}")
        sender = self._alerting.sender
        destinations = [each.destination for each in sender.channels]
        saved = [each for each in destinations if each.is_saved]
        if saved and (reason := denial(request.scope, "notify")):
            warnings.append(f"the saved destinations were not tested. {reason}")
            destinations = [each for each in destinations if not each.is_saved]
        else:
            for each in saved:
                audit_destination(request, "test", each)
        return json_response(trial_json(await sender.test(destinations), warnings))

    async def _list(self, _request: Request) -> Response:
        if self._alerting is None:
            return json_response(
                AlertStatus(file=None, problem=None, webhook=None, rules=[])
            )
        watched, sender = self._alerting.watched, self._alerting.sender
        status: AlertStatus = {
            "file": str(watched.path) if watched.path else None,
            "problem": watched.problem or None,
            "webhook": {
                "waiting": self._alerting.sender.waiting_count(),
                "problem": sender.problem or None,
            }
            if watched.rules.destinations
            else None,
            "rules": [
                _status_json(
                    group,
                    rule,
                    self._alerting.state_store.alerts.get(rule.id, {}),
                    self._alerting.evaluations.get(rule.id),
                    sender.is_silenced,
                )
                for group, rule in watched.rules.rules()
            ],
        }
        if watched.rules.destinations:
            checks = map(self._alerting.evaluations.get, (INCIDENT, ERROR_GROUP))
            status["notifications"] = {
                "destination": watched.rules.destinations[0].kind,
                "destinations": [
                    {
                        "name": each.destination.title,
                        "environment": each.destination.settings.environment,
                        "waiting": len(sender.waiting(each.destination)),
                        "problem": each.problem or None,
                    }
                    for each in sender.channels
                ],
                "topics": list(watched.rules.notify),
                "problem": next((c.error for c in checks if c and c.error), None),
            }
        warnings = *watched.rules.warnings, self._alerting.unrouted.warning()
        if any(warnings):
            status["warnings"] = list(filter(None, warnings))
        return json_response(status)

    async def _notifications(self, request: Request) -> Response:
        if not (wanted := request.query_params.get("incident")):
            raise InvalidQueryError(
                "parameter 'incident' must be the id of an incident"
            )
        if self._alerting is None:
            return json_response(SentNotifications(notifications=[]))
        settled, waiting = self._alerting.sender.of_incidents()
        ids = {wanted}
        if news := self._alerting.news:
            reported = {each.incident for each in (*settled, *waiting)}
            ids |= await news.incidents.aliases(wanted, reported)
        found = [
            _delivery_json(each, state if not each.delivered_ns else "delivered")
            for state, own in (("dropped", settled), ("waiting", waiting))
            for each in own
            if each.incident in ids
        ]
        found.sort(key=lambda each: int(each["timeUnixNano"]))
        return json_response(SentNotifications(notifications=found))

    async def _check(self, request: Request) -> Response:
        since = get_param(request.query_params, "since")
        since_ns = parse_duration_ns(*since) if since else DEFAULT_SINCE_NS
        body = await read_body(request, MAX_SETTINGS_BYTES)
        name = Path("rules")
        try:
            rules = parse_rules(decode_text(body, name), name)
        except ConfigError as error:
            raise InvalidQueryError(str(error)) from error
        period = await self._backtest_range(since_ns)
        checked: list[CheckedRule] = [
            {**_rule_json(group, rule), **await self._backtest(group, rule, period)}
            for group, rule in rules.rules()
        ]
        return json_response(CheckedRules(rules=checked))

    async def _history(self, request: Request) -> Response:
        """Backtest one rule, and return its values over time and its firing periods."""
        params = request.query_params
        since = get_param(params, "since")
        since_ns = parse_duration_ns(*since) if since else DEFAULT_SINCE_NS
        known = self._alerting.watched.rules.rules() if self._alerting else ()
        for group, rule in known:
            if rule.id == params.get("rule"):
                period = await self._backtest_range(since_ns)
                if rule.state is not None:
                    raise InvalidQueryError(f"{rule.state} spans have no history")
                measurement = self._measurement(rule, period)
                points = await value_history(group, rule, measurement, period)
                fired = await self._backtest(group, rule, period)
                return json_response(RuleHistory(points=points, **fired))
        raise InvalidQueryError("parameter 'rule' must be the id of an active rule")

    async def _backtest_range(self, since_ns: int) -> BacktestRange:
        now_ns = self._clock.wall_ns()
        start_ns = now_ns - since_ns
        # The counters of a shared database do not know its oldest span.
        stored_ns, _ = await self._reader.start_range() or (start_ns, 0)
        return BacktestRange(start_ns, now_ns, self._oldest_ns() or stored_ns)

    def _measurement(self, rule: Rule, period: BacktestRange) -> Measurement:
        figures = SharedFigures(self._queues)
        return measurement_of(
            rule, self._reader, figures, period.known_from_ns, logs=self._logs
        )

    async def _backtest(
        self, group: Group, rule: Rule, period: BacktestRange
    ) -> Backtest:
        if rule.state is not None:
            return {"error": None, "fired": []}
        try:
            measurement = self._measurement(rule, period)
            periods = await firing_periods(group, rule, measurement, period)
        except QueryError as error:
            return {"error": str(error), "fired": []}
        result: Backtest = {
            "error": None,
            "fired": list(map(_period_json, periods)),
        }
        if (interval_ns := backtest_interval_ns(group, rule)) != group.interval_ns:
            result["widenedIntervalSeconds"] = interval_ns / NS_PER_S
        return result


def _rule_json(group: Group, rule: Rule) -> RuleDefinition:
    threshold = rule.expression.threshold
    return {
        "id": rule.id,
        "group": group.name,
        "alert": rule.name,
        "expr": rule.expression.text,
        "comparison": threshold.operator,
        "threshold": threshold.value,
        "traceql": search_query(rule.expression),
        "logFilters": log_filters(rule.expression),
        "rangeSeconds": rule.range_ns / NS_PER_S,
        "forSeconds": rule.hold_ns / NS_PER_S,
        "keepFiringForSeconds": rule.keep_firing_ns / NS_PER_S,
        "spans": rule.state.value if rule.state else "finished",
        "labels": {name: text.text for name, text in rule.labels},
        "annotations": {name: text.text for name, text in rule.annotations},
    }


def trial_json(
    results: Iterable[tuple[Destination, str]], warnings: Iterable[str]
) -> TrialDeliveries:
    """Encode the destinations of a test message, each with its error or an empty string."""
    return {
        "deliveries": [
            {
                "destination": destination.title,
                "recipient": destination.settings.to or None,
                "problem": problem or None,
            }
            for destination, problem in results
        ],
        "warnings": list(warnings),
    }


def _status_json(
    group: Group,
    rule: Rule,
    alerts: Alerts,
    last: Evaluation | None,
    is_silenced: Callable[[Mapping[str, str]], bool],
) -> RuleStatus:
    state = next(
        (
            candidate
            for candidate in _STATES_BY_SEVERITY
            if any(alert.state is candidate for alert in alerts.values())
        ),
        State.INACTIVE,
    )
    since_ns = [alert.since_ns for alert in alerts.values() if alert.state is state]
    shown = sorted(
        alerts.values(),
        key=lambda alert: (_STATES_BY_SEVERITY.index(alert.state), alert.since_ns),
    )
    return {
        **_rule_json(group, rule),
        "state": state.value,
        "since": format_time(min(since_ns)) if since_ns else None,
        "value": last.value if last else None,
        "lastEvaluation": format_time(last.time_ns) if last else None,
        "lastError": (last.error if last else None) or None,
        "alerts": [
            _alert_json(rule, alert, is_silenced=is_silenced(alert.labels))
            for alert in shown
        ],
    }


def _alert_json(rule: Rule, alert: Alert, *, is_silenced: bool) -> AlertInstance:
    instance: AlertInstance = {
        "firedAt": format_time(alert.fired_ns) if alert.fired_ns else None,
        "state": alert.state.value,
        "since": format_time(alert.since_ns),
        "value": alert.value,
        "labels": masked_values(alert.labels),
        "annotations": masked_values(alert.annotations),
        "traceql": search_query(rule.expression, restored_labels(rule, alert.labels)),
    }
    if is_silenced:
        instance["silenced"] = True
    return instance


def _delivery_json(delivery: Delivery, state: str) -> SentNotification:
    return {
        "event": delivery.event,
        "destination": delivery.destination,
        "timeUnixNano": str(delivery.queued_ns),
        "state": state,
        "deliveredUnixNano": str(delivery.delivered_ns or "") or None,
        "problem": delivery.problem or None,
    }


def _period_json(period: FiringPeriod) -> Firing:
    return {
        "startsAt": format_time(period.alert.fired_ns),
        "endsAt": format_time(period.ended_ns) if period.ended_ns else None,
        "value": cast("float", period.alert.value),  # as it started firing
        "labels": masked_values(period.alert.labels),
        "annotations": masked_values(period.alert.annotations),
    }
