"""The places outside the store from which a deletion removes data."""

import asyncio
from collections.abc import Iterator
from functools import partial

from starlette.routing import BaseRoute

from zerostate.stack.alerts import Alerting
from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.alerts.state_store import STATE_FILE_NAME
from zerostate.stack.api.native.deletions import DeletionsApi
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.app.stored_analyses import StoredAnalyses
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.deletion import Deleter, Intent, Step, Tombstones
from zerostate.stack.deletion.pipeline_files import erase_pipeline_files
from zerostate.stack.pipelines import Configuration, Pipelines
from zerostate.stack.running import Maintenance, RunningSpans
from zerostate.stack.store import Store
from zerostate.stack.store.segments.write.catalog_file import CATALOG
from zerostate.stack.triage.store import TriageStore


def deletion_service(  # one argument for each place
    config: StackConfig,
    store: Store,
    tombstones: Tombstones,
    *,
    running: RunningSpans,
    upkeep: Maintenance,
    alerts: AlertingService,
    prometheus: PrometheusApi,
    pipelines: Pipelines,
    configuration: Configuration,
    triage: TriageStore,
    derived: StoredAnalyses,
) -> tuple[Deleter | None, list[BaseRoute]]:
    """Restore the pending deletions, and return their runner and the API routes.

    A read-only stack has no runner.

    Raises:
        StoreCorruptError: The record of a deletion is unreadable.
    """
    directory = config.data_dir

    async def clear_memory(intent: Intent) -> None:
        store.reader.invalidate()
        if intent.deletion.traces and not intent.passes:
            # Label values may come from deleted spans, and counters cannot decrease.
            if pipelines.span_totals:
                pipelines.span_totals.reset()
            await prometheus.reset()
            pipelines.dropped_spans.clear()

    async def erase_running(_intent: Intent) -> None:
        await upkeep.erase_deleted()

    async def erase_alerts(_intent: Intent) -> None:
        if alerts.alerting:
            await alerts.alerting.erase_orphaned()

    async def erase_queues(intent: Intent) -> None:
        await asyncio.to_thread(
            erase_pipeline_files,
            directory / "pipelines",
            intent.deletion,
            pipelines.queue_files,
        )

    def unsearched_files() -> list[str]:
        return [
            *store.eraser.unsearched_files(),
            *unused_files(config, alerts.alerting),
            *derived.unsearched_files(),
        ]

    steps: list[Step] = [
        clear_memory,
        erase_running,
        partial(_erase_triage, triage),
        partial(_erase_derived, derived),
        erase_alerts,
        erase_queues,
    ]
    deleter = Deleter(directory, store.eraser, tombstones, steps, running.clock)
    derived.analyses.data.feed.is_deleting = lambda: any(
        not each.completed.is_set() for each in deleter.progress.values()
    )
    writable = None if config.read_only else deleter
    api = DeletionsApi(
        store, running, writable, unsearched_files, configuration.all_pipelines
    )
    return writable, api.routes()


async def _erase_triage(triage: TriageStore, intent: Intent) -> None:
    if not intent.passes:
        await triage.erase_text()


async def _erase_derived(derived: StoredAnalyses, intent: Intent) -> None:
    erases_history = intent.erases_history and not intent.passes
    await derived.analyses.erase_deleted(erases_history=erases_history)


def unused_files(config: StackConfig, alerting: Alerting | None) -> Iterator[str]:
    if not alerting and (path := config.data_dir / STATE_FILE_NAME).exists():
        yield f"{path} holds alerts, but the stack runs without --alerts; remove it"
    if config.store and (config.data_dir / CATALOG).exists():
        yield (
            f"{config.data_dir} holds data from before --store; repeat the deletion in "
            "a stack without that option, or use a new directory"
        )
