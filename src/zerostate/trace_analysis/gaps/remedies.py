"""The setting or package that closes a gap, by framework and by language.

The remedied setups of the conformance suite test those for the gaps of default setups.
"""

from collections.abc import Collection
from typing import Final

from zerostate.trace_analysis.gaps.kinds import GapKind

_SPRING_LOGS: Final = (
    "Install the OpenTelemetryAppender of opentelemetry-logback-appender-1.0, and set"
    " management.opentelemetry.logging.export.otlp.endpoint."
)

_NEXT_LOGS: Final = "Add @opentelemetry/instrumentation-pino, and pass logRecordProcessors to registerOTel."

_BY_SCOPE: Final = {
    "org.springframework.boot": {
        GapKind.EXCEPTIONS: f"Log the exception in its handler. {_SPRING_LOGS}",
        GapKind.QUERIES: "Add net.ttddyy.observation:datasource-micrometer-spring-boot.",
        GapKind.CALLS: "Create HTTP clients from the injected RestClient.Builder or WebClient.Builder.",
        GapKind.LOGS: _SPRING_LOGS,
    },
    "next.js": {
        GapKind.EXCEPTIONS: f"Log the error in its handler. {_NEXT_LOGS}",
        GapKind.QUERIES: "Add the driver's package, such as @opentelemetry/instrumentation-pg, to the instrumentations of registerOTel.",
        GapKind.LOGS: _NEXT_LOGS,
    },
    "io.quarkus": {
        GapKind.QUERIES: "Set quarkus.datasource.jdbc.telemetry=true.",
        GapKind.CALLS: "Make HTTP calls with quarkus-rest-client.",
        GapKind.LOGS: "Set quarkus.otel.logs.enabled=true.",
    },
}
"""By a prefix of the name of any instrumentation scope of the service."""

_AGENT_SCOPE: Final = "io.opentelemetry."
_WITH_JAVA_AGENT: Final = {
    GapKind.LOGS: "Log through Logback, Log4j or java.util.logging, whose records the Java agent exports.",
    GapKind.CALLS: "Use an instrumented HTTP client. If the agent loses the calls of RestClient that time out, set spring.http.clients.imperative.factory=simple.",
}
"""A framework with its own tracing, such as Vert.x, has no scope of the agent."""

_BY_LANGUAGE: Final = {
    "go": {
        GapKind.SERVER_SPANS: "Wrap the handler with otelhttp.NewHandler, and pass the request's context to each call.",
        GapKind.ROUTES: "Register patterns with http.ServeMux, or add the router's middleware, such as otelgin.",
        GapKind.EXCEPTIONS: "Call trace.SpanFromContext(ctx).RecordError(err) where the error is handled.",
        GapKind.STACK_TRACES: "Pass trace.WithStackTrace(true) to RecordError, and call that for recovered panics too.",
        GapKind.ADDRESSES: "Give otelsql.WithAttributes the server.address and server.port of the database.",
        GapKind.QUERIES: "Open the database with github.com/XSAM/otelsql.",
        GapKind.CALLS: "Give HTTP clients an otelhttp.NewTransport, and gRPC clients an otelgrpc.NewClientHandler.",
        GapKind.LOGS: "Log through the otelslog bridge, with a LoggerProvider that exports OTLP.",
    },
    "java": {
        GapKind.SERVER_SPANS: "Start the JVM with -javaagent:opentelemetry-javaagent.jar.",
        GapKind.EXCEPTIONS: "Call Span.current().recordException(error) in the exception handler.",
    },
    "nodejs": {
        GapKind.SERVER_SPANS: "Load @opentelemetry/instrumentation-http before the application.",
        GapKind.ROUTES: "Add the framework's instrumentation, such as @fastify/otel or @opentelemetry/instrumentation-express.",
        GapKind.EXCEPTIONS: "Call trace.getActiveSpan().recordException(error) in the error handler.",
        GapKind.QUERIES: "Add the driver's instrumentation, such as @opentelemetry/instrumentation-pg.",
        GapKind.CALLS: "Add @opentelemetry/instrumentation-undici for fetch, or @opentelemetry/instrumentation-http.",
        GapKind.LOGS: "Add the logger's instrumentation, such as @opentelemetry/instrumentation-pino, and an OTLP log exporter.",
    },
    "python": {
        GapKind.SERVER_SPANS: "Add the framework's instrumentation, or the OpenTelemetryMiddleware of opentelemetry-instrumentation-asgi or -wsgi.",
        GapKind.EXCEPTIONS: "Call trace.get_current_span().record_exception(error) in the error handler.",
        GapKind.QUERIES: "Install the driver's instrumentation, such as opentelemetry-instrumentation-psycopg.",
        GapKind.CALLS: "Install the client's instrumentation, such as opentelemetry-instrumentation-httpx.",
        GapKind.LOGS: "Use the logging module under zerostate run, or with opentelemetry-instrumentation-logging.",
    },
    "rust": {
        GapKind.SERVER_SPANS: 'Start a span with otel.kind = "server" for each request.',
        GapKind.ROUTES: "Add the framework's middleware, such as OtelAxumLayer of axum-tracing-opentelemetry.",
        GapKind.EXCEPTIONS: "Call tracing::error! where the error is handled, and in a panic hook.",
        GapKind.QUERIES: 'Instrument each query with a span that has otel.kind = "client", db.system.name, db.query.text, server.address and server.port.',
        GapKind.CALLS: "Add the TracingMiddleware of reqwest-tracing to the HTTP client.",
        GapKind.LOGS: "Add the OpenTelemetryTracingBridge of opentelemetry-appender-tracing to the subscriber.",
    },
}

_GENERIC: Final = {
    GapKind.SERVER_SPANS: "Add the OpenTelemetry instrumentation of the server or its framework.",
    GapKind.STATUSES: "Set http.response.status_code on the server span.",
    GapKind.ROUTES: "Add the framework's instrumentation, or set http.route on the server span and name the span after it.",
    GapKind.EXCEPTIONS: "Record the exception on the current span in the error handler.",
    GapKind.STACK_TRACES: "Record exceptions with exception.stacktrace, and keep it in the Collector.",
    GapKind.ADDRESSES: "Set server.address and server.port on database spans.",
    GapKind.PARENTS: "End every span, and sample or filter whole traces instead of single spans.",
    GapKind.QUERIES: "Add the OpenTelemetry instrumentation of the database driver.",
    GapKind.STATEMENTS: "Enable db.query.text in the driver's instrumentation, and keep it in the Collector.",
    GapKind.CALLS: "Add the OpenTelemetry instrumentation of the HTTP or RPC client.",
    GapKind.LOGS: "Add the OpenTelemetry bridge of the logging library, and set OTEL_LOGS_EXPORTER=otlp.",
    GapKind.VERSION: "Add service.version to OTEL_RESOURCE_ATTRIBUTES.",
    GapKind.INSTANCES: "Add a service.instance.id that is unique to each process to OTEL_RESOURCE_ATTRIBUTES.",
}


def remedy_for(kind: GapKind, scopes: Collection[str], language: str) -> str:
    """Return the most specific remedy for a service's instrumentations and its SDK's language."""
    for prefix, remedies in _BY_SCOPE.items():
        if kind in remedies and any(scope.startswith(prefix) for scope in scopes):
            return remedies[kind]
    has_agent = language == "java" and any(e.startswith(_AGENT_SCOPE) for e in scopes)
    if has_agent and kind in _WITH_JAVA_AGENT:
        return _WITH_JAVA_AGENT[kind]
    return _BY_LANGUAGE.get(language, {}).get(kind, _GENERIC[kind])
