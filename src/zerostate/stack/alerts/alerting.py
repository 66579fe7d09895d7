"""The alerting loop, which evaluates rules periodically and persists alert state."""

import asyncio
import logging
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final, cast, final

from zerostate.clock import Clock, SystemClock
from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.alerts.evaluation import (
    Alerts,
    resolved_notification,
    state_changes,
    unknown_alerts,
    update_alerts,
)
from zerostate.stack.alerts.identity import other_alerts, without_early_resolutions
from zerostate.stack.alerts.masking import masked
from zerostate.stack.alerts.measurement import Measurement
from zerostate.stack.alerts.measurement_kinds import measurement_of
from zerostate.stack.alerts.news import RECENT_NS, Check, without_text
from zerostate.stack.alerts.notifications import (
    EVALUATION,
    EXPORT,
    INCIDENT,
    STORAGE,
    Notification,
    log_line,
)
from zerostate.stack.alerts.orphans import orphaned_alerts, orphaned_notifications
from zerostate.stack.alerts.own_alerts import (
    evaluation_summary,
    export_summary,
    own_alerts,
    storage_summary,
)
from zerostate.stack.alerts.queue_measurement import SharedFigures
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.search_link import alert_path
from zerostate.stack.alerts.sender import Post, Sender
from zerostate.stack.alerts.silences import Silences
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.states import State
from zerostate.stack.alerts.topics import TOPICS, News
from zerostate.stack.alerts.unrouted import Unrouted
from zerostate.stack.alerts.watched_file import WatchedRules
from zerostate.stack.alerts.without_example import without_example
from zerostate.stack.queues.stored import StoredQueues
from zerostate.stack.running import RunningSpans, StateReader
from zerostate.stack.server.availability import Availability
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.logged_exceptions import TRUNCATED
from zerostate.stack.store.writing.failure_log import FailureLog
from zerostate.units import NS_PER_S

POLL_INTERVAL_S: Final = 5.0
"""Maximum interval between polls of the rules file. A reload takes two polls."""

NEWS_INTERVAL_S: Final = 20
"""Interval between checks for incidents and for errors."""

MAX_DOWNTIME_NS: Final = 6 * 3_600 * NS_PER_S
"""After a restart, what happened since the last check is reported, up to this age."""

_NOTE_INTERVAL_NS: Final = 300 * NS_PER_S
"""How often the time of the last check is stored."""

_UNKNOWN_BACKLOG: Final = (
    "the backlog of an active alert is not known, so the alert keeps its state; "
    "the Queues view says why"
)

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Evaluation:
    """The result of a rule's latest evaluation.

    With several series, `value` is the one closest to firing. `error` is empty on success.
    """

    time_ns: int
    value: float | None = None
    error: str = ""


@final
class Alerting:
    """The rule evaluator and alert manager of a stack. `evaluations` is keyed by rule id."""

    def __init__(
        self,
        watched: WatchedRules,
        *,
        reader: Reader,
        directory: Path,
        page_url: str,
        clock: Clock | None = None,
        post: Post | None = None,
        running: RunningSpans | None = None,
        queues: StoredQueues | None = None,
        logs: LogReader | None = None,
        news: News | None = None,
        silences: Silences | None = None,
        storage_problem: Callable[[], str] = str,
        evaluation_problem: Callable[[], str] = str,
        export_problem: Callable[[], str] = str,
    ) -> None:
        """Restore the alert state from `directory`. Notifications link to `page_url`.

        Raises:
            StoreUnavailableError: The state file cannot be opened or is locked.
            StoreCorruptError: The state file is corrupt.
        """
        self.watched: Final = watched
        self.state_store: Final = AlertStateStore(directory)
        self.evaluations: Final[dict[str, Evaluation]] = {}
        self.news: Final = news
        self._clock = clock or SystemClock()
        self._directory = directory
        self._evaluation_problem = evaluation_problem
        self._export_problem = export_problem
        self.availability: Final = Availability(self._clock, storage_problem)
        self.sender: Final = Sender(
            self.state_store,
            page_url,
            write=self._write,
            firing=self._firing,
            is_silenced=silences.matches if silences else lambda _: False,
            post=post,
            clock=self._clock,
        )
        self.sender.configure(watched.rules.destinations)
        self.unrouted: Final = Unrouted(
            self.state_store, self.sender, self._write, self._clock
        )
        self._is_first = True
        self._resumed_ns = dict(self.state_store.checked_ns)
        self._first_checks_ns: dict[str, int] = {}
        self._reader = without_example(reader)
        self._running = RunningSpans(clock) if running is None else running
        self._logs = logs
        self._figures = SharedFigures(queues)
        self._started_ns = self._clock.wall_ns()
        self._last_ns: dict[Group, int] = {}
        self._measurements: dict[str, Measurement] = {}
        self._write_lock = asyncio.Lock()
        self._store_lock = threading.Lock()
        self._evaluation_lock = asyncio.Lock()
        self._reload_lock = asyncio.Lock()
        self._topic_locks = {name: asyncio.Lock() for name in TOPICS}
        self._failure_log = FailureLog("writing alerts")

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.availability.run())
            tasks.create_task(self.sender.run())
            # A rule may block on the very store whose failure this check reports.
            tasks.create_task(
                PERIODIC.repeat("stack_check", self._check_stack, POLL_INTERVAL_S)
            )
            for name, topic in TOPICS.items():
                check = partial(self._check_news, name)
                wakeup = self.news and self.news.incidents.evaluator.data.subscribe()
                repeat = partial(PERIODIC.repeat, f"{topic}_check", wakeup=wakeup)
                tasks.create_task(repeat(check, NEWS_INTERVAL_S))
            await PERIODIC.repeat("alert_rules", self._evaluate_rules, POLL_INTERVAL_S)

    async def evaluate_due(self) -> float:
        """Do the periodic work once, except delivery; return the seconds until it is due."""
        delay_s = await self._evaluate_rules()
        await self._check_stack()
        for name in TOPICS:
            with suppress(ZeroStateError):  # `evaluations` has the error.
                await self._check_news(name)
        return delay_s

    async def reload(self, look: Callable[[], bool]) -> None:
        """Call `look`, a method of `watched`, and apply the rules if it reports a change."""
        async with self._reload_lock:
            if await asyncio.to_thread(look) or self._is_first:
                self._is_first = False
                self._last_ns.clear()
                self._measurements.clear()
                self.sender.configure(self.watched.rules.destinations)
                async with self._evaluation_lock:
                    await self._resolve_removed_rules()

    async def forget_checks(self, names: Iterable[str]) -> None:
        """Make the next check of these topics cover only recent events."""
        for name in names:
            self._resumed_ns.pop(name, None)
            if name in self.state_store.checked_ns:
                await self._write(partial(self.state_store.forget_check, name))

    async def _evaluate_rules(self) -> float:
        await self.reload(self.watched.look)
        await self.unrouted.drop_obsolete()
        self._figures.clear()
        for group in self.watched.rules.groups:
            # Align to the interval, so that evaluations are evenly spaced.
            due_ns = self._clock.wall_ns() // group.interval_ns * group.interval_ns
            if self._last_ns.get(group) != due_ns:
                self._last_ns[group] = due_ns
                for rule in group.rules:
                    async with self._evaluation_lock:
                        await self._evaluate(group, rule, due_ns)
        now_ns = self._clock.wall_ns()
        delays_s = (
            (group.interval_ns - now_ns % group.interval_ns) / NS_PER_S
            for group in self.watched.rules.groups
        )
        return min([POLL_INTERVAL_S, *delays_s])

    async def _check_stack(self) -> None:
        storage = storage_summary(self.availability.problem, self._directory)
        await self._check_own(STORAGE, storage)
        await self._check_own(EXPORT, export_summary(self._export_problem()))
        # A store that fails also stops the evaluation, and one notification suffices.
        alerts = self.state_store.alerts.get(STORAGE, {}).values()
        if not any(each.is_active for each in alerts):
            await self._check_own(
                EVALUATION, evaluation_summary(self._evaluation_problem())
            )

    async def _check_own(self, name: str, summary: str) -> None:
        before = self.state_store.alerts.get(name, {})
        after = own_alerts(name, before, summary, self._clock.wall_ns())
        if after != before:
            await self._record(name, after, tuple(state_changes(before, after)))

    async def _check_news(self, name: str) -> None:
        """Report the incidents or the error groups, if that is enabled."""
        topics, now_ns = self.watched.rules.notify, self._clock.wall_ns()
        if self.news is None or TOPICS[name] not in topics:
            self.evaluations.pop(name, None)
            return
        since_ns = now_ns - RECENT_NS
        # Exporters need some minutes to deliver what they have kept during the downtime.
        if self._first_checks_ns.get(name, now_ns) > since_ns:
            resumed_ns = self._resumed_ns.get(name, now_ns) - RECENT_NS
            since_ns = min(since_ns, max(resumed_ns, now_ns - MAX_DOWNTIME_NS))
        check = Check(since_ns, now_ns, topics, self.availability)
        async with self._topic_locks[name]:
            before = self.state_store.alerts.get(name, {})
            try:
                with repeatable_reads():
                    after = await self.news.topics[name].check(before, check)
            except Exception as error:
                problem = str(error) or repr(error)
                self.evaluations[name] = Evaluation(now_ns, error=problem)
                # A time of failing checks is made up for like a downtime.
                if since_ns == now_ns - RECENT_NS:
                    self._resumed_ns[name] = now_ns
                self._first_checks_ns.pop(name, None)
                raise
            if TOPICS[name] not in self.watched.rules.notify:
                return  # A reload has ended the topic in the meantime.
            self.evaluations[name] = Evaluation(now_ns)
            if check.queue or after != before:
                await self._record(name, after, check.queue)
        first_ns = self._first_checks_ns.setdefault(name, now_ns)
        noted_ns = self.state_store.checked_ns.get(name)
        if noted_ns is None or (
            now_ns - first_ns >= RECENT_NS
            and abs(now_ns - noted_ns) >= _NOTE_INTERVAL_NS
        ):
            await self._write(partial(self.state_store.note_check, name, now_ns))

    def _firing(self) -> Iterator[Notification]:
        for rule_id, alerts in list(self.state_store.alerts.items()):
            yield from self._with_links(rule_id, state_changes({}, alerts))

    def _with_links(
        self, rule_id: str, notifications: Iterable[Notification]
    ) -> list[Notification]:
        for group, rule in self.watched.rules.rules():
            if rule.id == rule_id:
                return [
                    replace(each, path=alert_path(group, rule, each))
                    for each in notifications
                ]
        return list(notifications)

    def firing_count(self) -> int:
        return sum(
            alert.state is State.FIRING
            for rule_id, alerts in list(self.state_store.alerts.items())
            if rule_id not in (INCIDENT, STORAGE, EVALUATION, EXPORT)
            for alert in alerts.values()
        )

    async def erase_orphaned(self) -> None:
        """Resolve and erase the alerts whose label values no stored span has any more.

        Queued notifications about incidents and error groups keep only their links.

        Raises:
            QueryError: A query failed.
            StoreUnavailableError: The write failed, or a notification about such an
                alert awaits a webhook that works. If that fails, it is discarded.
        """
        state = self.state_store
        async with AsyncExitStack() as locks:
            for lock in (self._evaluation_lock, *self._topic_locks.values()):
                await locks.enter_async_context(lock)
            # They remember the groups that had spans.
            self._measurements.clear()
            self._figures.clear()
            await self._resolve_removed_rules()
            for group, rule in self.watched.rules.rules():
                alerts = state.alerts.get(rule.id, {})
                orphans = await orphaned_alerts(
                    group, alerts, self._new_measurement(rule)
                )
                if orphans:
                    await self._record(
                        rule.id,
                        {key: alerts[key] for key in alerts.keys() - orphans},
                        [
                            resolved_notification(alerts[key], self._clock.wall_ns())
                            for key in orphans
                            if alerts[key].state is State.FIRING
                        ],
                    )
            for name, topic in self.news.topics.items() if self.news else ():
                if tracked := state.alerts.get(name):
                    now_ns = self._clock.wall_ns()
                    check = Check(now_ns - RECENT_NS, now_ns)
                    erased = await topic.erase(tracked, check)
                    await self._record(name, erased, check.queue)
            await self._erase_queued()

    async def _erase_queued(self) -> None:
        state, rules = self.state_store, self.watched.rules
        self.unrouted.erase()
        queued = await orphaned_notifications(state, rules, self._new_measurement)
        if queued:
            if self.sender.is_delivering(queued):
                raise StoreUnavailableError(
                    "waiting for the webhook to accept the notifications about "
                    "erased alerts"
                )
            _log.warning(
                "alerts: discarded or emptied %d notifications about deleted data, because a "
                "destination is failing or missing; its receiver may still show their alerts",
                len(queued),
            )
        async with self._write_lock:
            orphaned = set(queued)
            routed = {each.settings.environment for each in rules.destinations}
            # A destination may be missing only temporarily.
            routed |= {each.environment for each in self.sender.absences().values()}
            # Without their environment, these would go to the destinations of another.
            lost = orphaned & {
                number
                for number, each in self.sender.unrouted().items()
                if each.labels.get("environment", "") not in {"", *routed}
            }
            for number, each in list(state.notifications.items()):
                if each.is_news and number not in lost:
                    is_current = number not in orphaned
                    state.rewrite(
                        number, without_text(each, routed, keep_labels=is_current)
                    )
                elif number in orphaned:
                    await self._in_thread(partial(state.acknowledge, number))
            await self._in_thread(state.vacuum)

    def _new_measurement(self, rule: Rule) -> Measurement:
        reader, known_from_ns = self._reader, self._started_ns
        if rule.state is not None:
            reader = cast("Reader", StateReader(self._running, rule.state))
            # Unfinished spans are restored after a restart, so no window lacks them.
            known_from_ns = 0
        return measurement_of(
            rule,
            reader,
            self._figures,
            known_from_ns,
            self.availability,
            logs=self._logs,
        )

    def close(self) -> None:
        with self._store_lock:
            self.state_store.close()

    async def _evaluate(self, group: Group, rule: Rule, now_ns: int) -> None:
        if (measurement := self._measurements.get(rule.id)) is None:
            measurement = self._measurements[rule.id] = self._new_measurement(rule)
        try:
            with collect_omissions() as omissions:
                sample = await measurement.sample(now_ns - group.offset_ns)
        except ZeroStateError as error:
            self._record_failure(rule.id, rule.name, now_ns, str(error))
            return
        except Exception as error:  # noqa: BLE001  # a bug must not crash the stack
            _log.exception("alerts: failed to evaluate rule %s", rule.name)
            self._record_failure(
                rule.id, rule.name, now_ns, f"{type(error).__name__}: {error}"
            )
            return
        before = self.state_store.alerts.get(rule.id, {})
        unknown = unknown_alerts(before, sample)
        self.evaluations[rule.id] = Evaluation(
            now_ns,
            rule.expression.most_extreme(sample.values),
            _UNKNOWN_BACKLOG if unknown else omissions.get(TRUNCATED, ""),
        )
        after = update_alerts(
            rule,
            before,
            sample.values,
            now_ns=now_ns,
            interval_ns=group.interval_ns,
            # Spans sent while the stack was down are missing, so do not resolve on
            # them.
            may_resolve=sample.is_complete and TRUNCATED not in omissions,
            estimated=sample.estimated,
            unknown=unknown,
            silent_value=sample.silent_value,
            others=other_alerts(self.state_store.alerts, rule.id),
        )
        is_pending = any(alert.state is State.PENDING for alert in after.values())
        # `keep_firing_for` counts from `seen_ns`, also after a restart.
        is_kept = rule.keep_firing_ns and after != before
        if is_pending or is_kept or _states(before) != _states(after):
            await self._record(rule.id, after, tuple(state_changes(before, after)))
        else:
            # Only values changed, and they need not be persisted.
            self.state_store.alerts[rule.id] = after

    def _record_failure(self, key: str, name: str, now_ns: int, error: str) -> None:
        previous = self.evaluations.get(key)
        if previous is None or previous.error != error:
            _log.warning("alerts: %s: %s", name, error)
        self.evaluations[key] = Evaluation(now_ns, error=error)

    async def _resolve_removed_rules(self) -> None:
        """Resolve the alerts of deleted rules, so that receivers do not show them forever."""
        known = {
            STORAGE,
            EVALUATION,
            EXPORT,
            *(rule.id for _, rule in self.watched.rules.rules()),
        }
        known |= {name for name in TOPICS if TOPICS[name] in self.watched.rules.notify}
        if self.watched.rules.warnings and not self.watched.rules.destinations:
            # Once the missing secret is back, its receiver must learn of their end.
            known |= TOPICS.keys()
        # The time in which a topic is off is not a downtime to make up for.
        await self.forget_checks(TOPICS.keys() - known)
        now_ns = self._clock.wall_ns()
        for rule_id in self.state_store.alerts.keys() - known:
            notifications = [
                resolved_notification(alert, now_ns)
                for alert in self.state_store.alerts[rule_id].values()
                if alert.state is State.FIRING
            ]
            await self._record(rule_id, {}, notifications)
            self.evaluations.pop(rule_id, None)

    async def _record(
        self,
        rule_id: str,
        after: Alerts,
        notifications: tuple[Notification, ...] | list[Notification],
    ) -> None:
        others = other_alerts(self.state_store.alerts, rule_id)
        notifications = without_early_resolutions(notifications, after.values(), others)
        for notification in notifications:
            _log.warning("%s", log_line(masked(notification)))
        last_number, now_ns = self.state_store.last_number, self._clock.wall_ns()
        queued = [
            replace(each, queued_ns=now_ns)
            for each in self._with_links(rule_id, notifications)
        ]
        await self._write(lambda: self.state_store.record(rule_id, after, queued))
        if queued:
            self.sender.wake()
            await self.unrouted.note(last_number)

    async def _write(self, change: Callable[[], None]) -> None:
        """Apply `change` to the state store. On a disk error, it still applies in memory."""
        async with self._write_lock:
            try:
                await self._in_thread(change)
            except StoreUnavailableError as error:
                self._failure_log.failed(error)
            else:
                self._failure_log.recovered()

    async def _in_thread(self, change: Callable[[], None]) -> None:
        def locked() -> None:
            # The thread outlives a cancelled caller, which has released `_write_lock`.
            with self._store_lock:
                change()

        await asyncio.to_thread(locked)


def _states(alerts: Alerts) -> dict[str, State]:
    return {key: alert.state for key, alert in alerts.items()}
