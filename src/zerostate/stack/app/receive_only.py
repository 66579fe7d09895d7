"""The components of a stack with ``--receive-only``, which writes to a shared database."""

from collections.abc import Callable, Coroutine, Iterator
from typing import Final, final

from prometheus_client import Metric
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp

from zerostate.clock import SystemClock
from zerostate.errors import ConfigError
from zerostate.stack.api.native.pipeline_stats import pipeline_stats_routes
from zerostate.stack.api.prometheus.self_metrics import (
    SelfMetrics,
    metric_store_families,
)
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.app.background_health import (
    background_families,
    background_warnings,
)
from zerostate.stack.app.components import WritePath
from zerostate.stack.app.exporter_health import exporter_warnings
from zerostate.stack.collector import health_route, readiness_route
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.deletion.remaining_copies import forwarding_exporters
from zerostate.stack.pipelines import Configuration
from zerostate.stack.pipelines.components import SPAN_METRICS
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.pipelines.processors.tail_sampling import TailSampling
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.overload import Overload
from zerostate.stack.store import Store
from zerostate.stack.store.factory import SharedStore

_NOT_SERVED: Final = (
    "this stack runs with --receive-only; use the stack that evaluates the same "
    "database for the web UI, queries, imports and deletions"
)


def refuse_per_process_components(configuration: Configuration) -> None:
    """Raise `ConfigError` for the components whose results are wrong on a share of the spans."""
    problems = {}
    for pipeline in configuration.pipelines:
        for each in pipeline.processors:
            if each.kind.spooling_processor is TailSampling:
                problems[f"processors.{each.id}"] = (
                    "a decision needs all spans of a trace; sample in a Collector in "
                    "front of the receivers, or use probabilistic_sampler"
                )
        for each in pipeline.exporters:
            if each.kind is SPAN_METRICS:
                problems[f"connectors.{each.id}"] = (
                    "the evaluating stack already counts the stored spans; remove it"
                )
    for each in configuration.extensions:
        if isinstance(each.settings, RemoteSamplingSettings):
            problems[f"extensions.{each.id}"] = (
                "its rates need all spans of a service; remove it"
            )
    if problems:
        raise ConfigError(
            *(
                f"{name}: cannot be used with --receive-only, because {reason}"
                for name, reason in problems.items()
            )
        )


@final
class ReceivingComponents:
    """The write path of a stack and its monitoring, with the interface of `Components`."""

    def __init__(
        self, config: StackConfig, store: Store, configuration: Configuration
    ) -> None:
        self._store = store
        self.write_path: Final = WritePath(config, store, configuration)
        self._metrics = SelfMetrics(
            self.write_path.ingest.ledger, self.write_path.pipelines
        )
        # Without an evaluation that could lag, only a lack of memory limits the rate.
        self._overload = Overload(SystemClock(), lambda: False, [])
        self.write_path.limit_with(self._overload)
        forwards = forwarding_exporters(configuration.all_pipelines, ("traces", "logs"))
        if forwards and isinstance(store, SharedStore):
            # A deletion cannot reach these exporters, and must say so.
            store.declare_forwarding()

    def ui_app(self) -> ASGIApp:
        """Create the application of the UI port, without access control."""
        path, store = self.write_path, self._store
        prometheus = PrometheusApi(
            store.reader, own_families=self._metric_families, is_exporter=_never
        )
        return Starlette(
            routes=[
                health_route(path.problem, warnings=self._warnings),
                readiness_route(path.problem),
                *prometheus.routes(),
                *pipeline_stats_routes(path.ingest.ledger, path.pipelines, store),
            ],
            exception_handlers={404: _not_served},
        )

    def background_work(self) -> list[Callable[[], Coroutine[object, object, None]]]:
        """Return the functions that must run for as long as the stack serves requests."""
        return [self.write_path.pipelines.run, MEMORY.run, self._overload.run]

    async def aclose(self) -> None:
        """Do nothing, because only the store and the pipelines have state."""

    def _warnings(self) -> dict[str, str]:
        return (
            self._overload.warnings()
            | background_warnings(None)
            | exporter_warnings(self.write_path.pipelines)
        )

    def _metric_families(self) -> Iterator[Metric]:
        yield from self._metrics.families()
        yield from metric_store_families(self._store.metrics)
        yield from background_families(None)


async def _never() -> bool:
    return False


async def _not_served(_request: Request, _error: Exception) -> Response:
    # Clients would take a 404 for a missing trace.
    return PlainTextResponse(_NOT_SERVED, 501)
