"""Background work of a ClickHouse store: health probes, leases, backfill and rollups."""

import asyncio
import logging
from contextlib import suppress
from functools import partial
from math import inf
from time import monotonic
from typing import Final, final

from zerostate.errors import ZeroStateError
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store.clickhouse.client import AccessDeniedError, Client
from zerostate.stack.store.clickhouse.leases import Lease
from zerostate.stack.store.clickhouse.rollups import Rollups
from zerostate.stack.store.clickhouse.schema import Schema
from zerostate.stack.store.clickhouse.views import LEASES, Views

_PROBE_INTERVAL_S: Final = 2
_PROBE_TIMEOUT_S: Final = 5

_REFRESH_INTERVAL_S: Final = 10
_PASS_S: Final = 20
"""Time after which a backlog is ranked again, so that it does not delay new minutes."""

_HOUSEKEEPING_INTERVAL_S: Final = 600
"""Interval between expiry runs, and between attempts to create the views."""

_SCRAPE_TIMEOUT_S: Final = 300
"""Time without a scrape after which a stack leaves ``/metrics`` to another."""

_log: Final = logging.getLogger(__name__)


@final
class Maintenance:
    def __init__(self, client: Client, schema: Schema, views: Views) -> None:
        self.problem = ""
        """The reason why the last probe of the server failed, or an empty string."""

        self.only_probes = False
        """Whether `run` takes no role, and leaves the views to other stacks."""

        self.is_forwarding = False
        """Whether to tell other stacks that this one's exporters copy data elsewhere."""

        self._client = client
        self._views = views
        self._rollups = Rollups(client, schema, views)
        self._refresher = Lease(client, schema.table(LEASES), "rollups")
        self._exporter = Lease(client, schema.table(LEASES), "metrics")
        self._forwarder = Lease(client, schema.table(LEASES), "forwarding")
        self._scraped_s = self._expired_s = self._created_s = -inf
        self._is_closed = False

    def create_views(self) -> None:
        """Create the views if they are missing, and warn if that is impossible. Blocks."""
        is_first, self._created_s = self._created_s == -inf, monotonic()
        reason = "the span table is Distributed or replicated, so they need cluster DDL"
        try:
            if not self._views.exist:
                self._views.create()
        except ZeroStateError as error:
            reason = str(error)
        if is_first and not self._views.exist:
            _log.warning(
                "cannot create materialised views (%s); queries over many spans are "
                "limited until they exist; see 'ClickHouse storage' in the manual",
                reason,
            )

    def exports_metrics(self) -> bool:
        """Record a scrape, and return whether this stack reports the shared metrics."""
        self._scraped_s = monotonic()
        if not self._views.exist:
            return True
        self._exporter.renew()
        return self._exporter.is_held(if_vacant=True)

    def has_forwarding_receivers(self) -> bool:
        """Return whether a stack that `is_forwarding` has run recently. Blocks."""
        return self._views.exist and self._forwarder.has_had_candidates()

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                # Inserts that started before the views existed must end before the backfill.
                repeat = partial(PERIODIC.repeat, delay_s=_PROBE_INTERVAL_S)
                tasks.create_task(
                    repeat("clickhouse_probe", self._monitor, _PROBE_INTERVAL_S)
                )
                if not self.only_probes:
                    tasks.create_task(
                        repeat("clickhouse_views", self._maintain, _REFRESH_INTERVAL_S)
                    )
        finally:
            self._is_closed = True

    def close(self) -> None:
        """Hand this stack's roles over. Blocks."""
        self._is_closed = True
        if not self.problem:
            self._refresher.release()
            self._exporter.release()

    def step(self) -> bool:
        """Do the work that is due, and return whether a backlog remains. Blocks."""
        views, started_s = self._views, monotonic()
        views.inspect()
        if not views.exist:
            if started_s - self._created_s >= _HOUSEKEEPING_INTERVAL_S:
                self.create_views()
            return False
        self._refresher.renew()
        if not self._refresher.is_held():
            return False
        if not views.are_complete:
            views.backfill(lambda: self._is_closed)
            return True
        if started_s - self._expired_s >= _HOUSEKEEPING_INTERVAL_S:
            self._expired_s = started_s
            try:
                views.expire()
            except AccessDeniedError as error:
                _log.warning("cannot expire materialised views: %s", error)
        return any(
            self._is_closed or monotonic() - started_s > _PASS_S
            for _ in self._rollups.refresh()
        )

    async def _maintain(self) -> float | None:
        try:
            if not self.problem and await asyncio.to_thread(self.step):
                return 0
        except ZeroStateError:
            # An outage is reported by the health checks and by writes.
            if not await asyncio.to_thread(self._probe):
                raise
        return None

    async def _monitor(self) -> None:
        probe = asyncio.ensure_future(asyncio.to_thread(self._probe))
        try:
            await asyncio.wait_for(asyncio.shield(probe), _PROBE_TIMEOUT_S)
        except TimeoutError:
            self.problem = f"ClickHouse did not respond in {_PROBE_TIMEOUT_S} s"
        self.problem = await probe
        if self._views.exist and not (self.problem or self.only_probes):
            # `step` reports the same failures.
            with suppress(ZeroStateError):
                await asyncio.to_thread(self._renew)
        if self.is_forwarding and not self.problem:
            # The table is missing until the evaluating stack has created the views.
            with suppress(ZeroStateError):
                await asyncio.to_thread(self._forwarder.renew)

    def _probe(self) -> str:
        try:
            self._client.rows("SELECT 1")
        except ZeroStateError as error:
            return str(error)
        return ""

    def _renew(self) -> None:
        self._refresher.renew()
        if monotonic() - self._scraped_s < _SCRAPE_TIMEOUT_S:
            self._exporter.renew()
