"""Route table of the query API."""

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.stack.analyses import Analyses
from zerostate.stack.api.jaeger.monitor import MonitorApi
from zerostate.stack.api.jaeger.transform import transform
from zerostate.stack.api.jaeger.v1 import V1Api
from zerostate.stack.api.jaeger.v3 import V3Api
from zerostate.stack.api.native.affected_users import AffectedUsersApi
from zerostate.stack.api.native.compare import CompareApi
from zerostate.stack.api.native.durations import DurationsApi
from zerostate.stack.api.native.error_groups import ErrorGroupsApi
from zerostate.stack.api.native.evaluation import evaluation_route
from zerostate.stack.api.native.findings import FindingsApi
from zerostate.stack.api.native.gaps import gaps_route
from zerostate.stack.api.native.incidents import IncidentsApi
from zerostate.stack.api.native.operations import OperationsApi
from zerostate.stack.api.native.queues import QueuesApi
from zerostate.stack.api.native.running import RunningApi
from zerostate.stack.api.native.service_graph import ServiceGraphApi
from zerostate.stack.api.native.spans import SpansApi
from zerostate.stack.api.native.stack_parts import stack_parts_route
from zerostate.stack.api.native.statements import queries_route
from zerostate.stack.api.native.task_network.jobs import JobsApi
from zerostate.stack.api.native.task_network.network import NetworkApi
from zerostate.stack.api.native.task_network.tasks import TasksApi
from zerostate.stack.api.native.trace.critical_path import CriticalPathApi
from zerostate.stack.api.native.trace.links import LinksApi
from zerostate.stack.api.native.trace.outlines import OutlinesApi
from zerostate.stack.api.native.trace.profiles import ProfilesApi
from zerostate.stack.api.responses import NOT_FOUND, v1_error, v1_errors
from zerostate.stack.api.shared_views import SharedViews
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.derived.weighted_rollups import with_inferred_weights
from zerostate.stack.running import RunningSpans, live_reader
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.logged_exceptions import with_logged_exceptions
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.triage.store import TriageStore


def query_routes(
    reader: Reader,
    clock: Clock | None = None,
    *,
    logs: LogReader | None = None,
    metrics: MetricStore | None = None,
    running: RunningSpans | None = None,
    analyses: Analyses | None = None,
) -> list[BaseRoute]:
    """Return the ``/api`` routes; any other ``/api`` routes must be mounted before them.

    Unknown paths under ``/api`` return a JSON 404, so that clients never receive HTML.
    `clock` resolves relative time ranges and defaults to the system clock.
    TraceQL, comparisons and error groups search `logs` for exceptions. The views of one
    trace include `running`. Without `analyses`, the states of error groups are not persisted.
    """
    clock = clock or SystemClock()
    reader = with_logged_exceptions(reader, logs)
    running = RunningSpans(clock) if running is None else running
    live = live_reader(reader, running)
    if analyses is None:
        sources = Sources(
            samples=reader.samples,
            analysis=reader.analysis,
            triage=TriageStore(None),
            logs=logs,
            metrics=metrics,
            running=running,
        )
        analyses = Analyses(reader, DerivedData(sources, clock))
    rates = analyses.data.sources.rates
    weighted = with_inferred_weights(reader, rates)
    errors = analyses.errors
    jobs = JobsApi(reader, clock, running)
    incidents = IncidentsApi(analyses.incidents, clock)

    def version() -> object:
        # A deletion changes the generation before it has erased the derived data.
        deletions = reader.analysis.generation, analyses.data.feed.is_deleting()
        return deletions, errors.decisions(), incidents.decisions

    data = analyses.data
    views = SharedViews(clock, version, data.is_busy, data.sources.rejections_s)
    analyses.scheduler.publish_next = views.publish_next
    routes = [
        # First, because routes are tried in order and these have the cheapest requests.
        *V1Api(reader, clock).routes(),
        *AffectedUsersApi(analyses.incidents).routes(),
        *CompareApi(reader, clock, logs, metrics).routes(),
        *CriticalPathApi(live).routes(),
        *DurationsApi(weighted, clock, analyses.requests).routes(),
        *ErrorGroupsApi(reader, errors, clock).routes(),
        evaluation_route(analyses.evaluator, errors.history),
        *FindingsApi(weighted, live, clock, jobs, analyses).routes(),
        gaps_route(reader, logs, clock, rates, analyses.data.sources.metrics),
        queries_route(analyses.statements),
        *QueuesApi(analyses.queues).routes(),
        *incidents.routes(),
        *jobs.routes(),
        *LinksApi(reader).routes(),
        *OutlinesApi(live, logs).routes(),
        *ProfilesApi(live).routes(),
        *RunningApi(running).routes(),
        *SpansApi(reader, clock).routes(),
        stack_parts_route(),
        *TasksApi(live, clock, running).routes(),
        *V3Api(reader, live).routes(),
        *MonitorApi(reader, clock).routes(),
        *NetworkApi(reader, clock).routes(),
        *OperationsApi(weighted, clock, analyses.requests).routes(),
        *ServiceGraphApi(weighted, clock, analyses.requests).routes(),
        Route("/api/transform", v1_errors(transform), methods=["POST"]),
        Route("/api/{rest:path}", _unknown),
    ]
    return views.routes(routes)


async def _unknown(request: Request) -> Response:
    return v1_error(NOT_FOUND, f"no such endpoint: {request.url.path}")
