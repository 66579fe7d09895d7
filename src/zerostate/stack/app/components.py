"""The components of a stack, wired together around its store."""

import asyncio
import shutil
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Final, final

from starlette.routing import BaseRoute
from starlette.types import ASGIApp

from zerostate.stack.access.audit import AuditLog
from zerostate.stack.access.tokens import Tokens
from zerostate.stack.alerts import Alerting, WatchedRules
from zerostate.stack.alerts.saved_destinations import SavedDestinations
from zerostate.stack.alerts.service import AlertingService
from zerostate.stack.alerts.silences import Silences
from zerostate.stack.alerts.topics import News
from zerostate.stack.api.jaeger.remote_sampling import remote_sampling
from zerostate.stack.api.native.destinations import DestinationsApi
from zerostate.stack.api.native.pipeline_stats import pipeline_stats_routes
from zerostate.stack.api.native.silences import SilencesApi
from zerostate.stack.api.native.status import status_route
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.api.prometheus.self_metrics import SelfMetrics
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.app.deletion_steps import deletion_service
from zerostate.stack.app.exporter_health import exporter_warnings
from zerostate.stack.app.own_metrics import own_families
from zerostate.stack.app.receivers import Receivers
from zerostate.stack.app.stored_analyses import StoredAnalyses
from zerostate.stack.app.ui_app import ui_app
from zerostate.stack.collector import (
    Ingest,
    Ledger,
    WatchedWriter,
)
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.deletion import Tombstones
from zerostate.stack.derived.weighted_rollups import with_inferred_weights
from zerostate.stack.pipelines import (
    Configuration,
    Pipelines,
)
from zerostate.stack.pipelines.running_processors import RunningProcessors
from zerostate.stack.running import (
    Maintenance,
    RunningIntake,
    RunningSpans,
)
from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.overload import Overload
from zerostate.stack.store import ProtobufWriter, Store
from zerostate.stack.store.factory import SharedStore
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.store.segments.write.segment_store import READ_ONLY
from zerostate.stack.triage.store import TriageStore


@final
class WritePath:
    """The components that telemetry passes through, from the receivers to the store."""

    def __init__(
        self, config: StackConfig, store: Store, configuration: Configuration
    ) -> None:
        self._config, self._store, self._configuration = config, store, configuration
        self._entries: dict[str, ProtobufWriter] = {}
        deleted = Tombstones()
        self.tombstones: Final = deleted
        self.writer: Final = WatchedWriter(
            deleted.guard(store, "traces"), self._free_bytes
        )
        self.pipelines: Final = Pipelines(
            configuration.pipelines,
            self.writer,
            config.data_dir / "pipelines",
            configuration.extensions,
            log_pipelines=configuration.log_pipelines,
            log_store=deleted.guard(store.log_writer, "logs"),
            metric_pipelines=configuration.metric_pipelines,
            metric_store=deleted.guard(store.metrics, "metrics"),
            deleted=lambda: deleted.traces,
        )
        self.sampling: Final = remote_sampling(configuration, lambda: deleted.traces)
        self.running: Final = RunningSpans(deleted=deleted)
        self.ingest: Final = Ingest(
            self._with_intake(self.pipelines, None),
            Ledger(pipelines=self.pipelines.accounts),
        )

    def problem(self) -> str:
        """Return the reason why the storage is unhealthy, or an empty string."""
        if self._config.read_only:
            return ""
        problem = self.writer.problem()
        if not problem and isinstance(self._store, SharedStore):
            return self._store.server_problem()
        return problem

    def limit_with(self, overload: Overload) -> None:
        self.writer.on_stall = overload.note_rejection
        self.ingest.admit = overload.admit

    def receivers(
        self, tokens: Tokens, audit: AuditLog | None, descriptors: DescriptorBudget
    ) -> Receivers:
        self.ingest.auth_failures.on_failure = audit and audit.export_failure
        return Receivers(
            self.ingest,
            self._entry,
            tokens,
            self.pipelines,
            reader=self._store.reader,
            # A read-only stack is healthy, but its receivers are not ready.
            problem=(lambda: READ_ONLY) if self._config.read_only else self.problem,
            max_connections=descriptors.for_connections,
        )

    def _entry(self, receiver: str) -> ProtobufWriter:
        if receiver not in self._entries:
            start = self.pipelines.entry(receiver)
            watched = self.sampling.watching(start) if self.sampling else start
            self._entries[receiver] = self._with_intake(watched, receiver)
        return self._entries[receiver]

    def _with_intake(
        self, start: ProtobufWriter, receiver: str | None
    ) -> ProtobufWriter:
        """Divert the reports of running spans, unless the receiver's spans are not stored."""
        processors = RunningProcessors(self._configuration.pipelines, receiver)
        if self._config.read_only or not processors.is_storing:
            return start
        running = None if self._config.receive_only else self.running
        return RunningIntake(running, start, processors.process)

    def _free_bytes(self) -> int:
        if self._config.store:
            # A database server manages its own disk space.
            return sys.maxsize
        return shutil.disk_usage(self._config.data_dir).free


@final
class Components:
    """The write path of a stack, and the analyses, alerts and APIs that read its store."""

    def __init__(
        self,
        config: StackConfig,
        store: Store,
        rules: WatchedRules | None,
        configuration: Configuration,
        urls: StackUrls,
    ) -> None:
        self._config, self._store, self._urls = config, store, urls
        triage = TriageStore(config.data_dir, is_read_only=config.read_only)
        self.write_path: Final = WritePath(config, store, configuration)
        running = self.write_path.running
        self._upkeep = Maintenance(
            running,
            store.reader,
            config.data_dir,
            keep_s=config.bounds.keep_s,
            is_read_only=config.read_only,
        )
        self._derived = StoredAnalyses(config, store, triage, running)
        self._analyses = self._derived.analyses
        self._overload = self._connect_overload()
        self._silences = Silences(
            triage, running.clock, lambda: self._analyses.data.presence.services
        )
        self._page_url = config.public_url.rstrip("/") or urls.ui
        self._alerting = AlertingService(
            rules or WatchedRules(None),
            SavedDestinations(config.data_dir, is_read_only=config.read_only),
            self._create_alerting,
            self._page_url,
        )
        self._prometheus = self._create_prometheus_api()
        self._deleter, self._deletion_routes = deletion_service(
            config,
            store,
            self.write_path.tombstones,
            running=running,
            upkeep=self._upkeep,
            alerts=self._alerting,
            prometheus=self._prometheus,
            pipelines=self.write_path.pipelines,
            configuration=configuration,
            triage=triage,
            derived=self._derived,
        )

    def ui_app(self) -> ASGIApp:
        """Create the application of the UI port, without access control."""
        return ui_app(
            self._store,
            self.write_path.problem,
            self._alerting,
            self._stack_routes(),
            self.write_path.running,
            analyses=self._analyses,
            overload=self._overload,
            exporter_warnings=self._exporter_warnings,
        )

    def background_work(self) -> list[Callable[[], Coroutine[object, object, None]]]:
        """Return the functions that must run for as long as the stack serves requests."""
        services = (
            self.write_path.pipelines,
            self._upkeep,
            self._analyses.scheduler,
            self._alerting,
            self._deleter,
            MEMORY,
            self._overload,
        )
        return [each.run for each in services if each]

    async def aclose(self) -> None:
        """Save the state and close the databases. The store remains open."""
        await self._upkeep.save()
        await asyncio.to_thread(self._derived.close)
        self._alerting.close()

    def _exporter_warnings(self) -> dict[str, str]:
        return exporter_warnings(self.write_path.pipelines)

    def _connect_overload(self) -> Overload:
        overload = Overload(
            self.write_path.running.clock,
            self._analyses.scheduler.is_lagging,
            self._analyses.data.sources.rejections_s,
        )
        self.write_path.limit_with(overload)
        return overload

    def _create_alerting(self, rules: WatchedRules) -> Alerting:
        reader = with_logged_exceptions(self._store.reader, self._store.logs)
        page_url = self._page_url
        incidents, errors = self._analyses.incidents, self._analyses.errors
        return Alerting(
            rules,
            reader=with_inferred_weights(reader, self._analyses.data.sources.rates),
            directory=self._config.data_dir,
            page_url=page_url,
            running=self.write_path.running,
            queues=self._analyses.queues,
            logs=self._store.logs,
            news=News(reader, incidents, errors, page_url, self._silences.matches),
            silences=self._silences,
            storage_problem=self.write_path.problem,
            evaluation_problem=self._analyses.evaluator.outage,
            export_problem=lambda: "; ".join(self._exporter_warnings().values()),
        )

    def _create_prometheus_api(self) -> PrometheusApi:
        store, pipelines = self._store, self.write_path.pipelines
        return PrometheusApi(
            store.reader,
            own_families=partial(
                own_families,
                SelfMetrics(self.write_path.ingest.ledger, pipelines),
                store,
                self._analyses.evaluator,
                self._alerting,
            ),
            span_totals=pipelines.span_totals.totals if pipelines.span_totals else None,
            is_exporter=store.exports_metrics
            if isinstance(store, SharedStore)
            else None,
        )

    def _stack_routes(self) -> list[BaseRoute]:
        config, ingest = self._config, self.write_path.ingest
        return [
            status_route(config, self._urls, self.write_path.problem),
            ImportApi(ingest, None if config.read_only else config.data_dir).route(),
            *pipeline_stats_routes(
                ingest.ledger, self.write_path.pipelines, self._store
            ),
            *self._prometheus.routes(),
            *self._deletion_routes,
            *DestinationsApi(self._alerting).routes(),
            *SilencesApi(self._silences, self._alerting.watched).routes(),
        ]
