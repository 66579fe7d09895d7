"""The attributes and names from which the facts about a span are read.

Each tuple of keys lists the spellings of one fact in order of precedence: the current
semantic conventions, the ones that they replaced, and those of common instrumentations.
Diagnoses read attributes only through this table, and the stores derive their SQL from it.
"""

import re
from collections.abc import Mapping
from typing import Final

from zerostate.trace_analysis.reading.tables import message_keys
from zerostate.units import NS_PER_S

PEER_KEYS: Final = {
    "service": ("service.peer.name", "peer.service"),
    "system": ("db.system.name", "db.system", "db.type"),
    "database": (
        "db.namespace",
        "db.name",
        "db.redis.database_index",
        "jdbc.datasource.name",
    ),
    "host": ("server.address", "net.peer.name"),
    "port": ("server.port", "net.peer.port", "network.peer.port", "net.sock.peer.port"),
    "authority": ("url.full", "http.url"),
    "ip": ("network.peer.address", "net.sock.peer.addr", "net.peer.ip", "peer.id"),
    "database_host": ("out.host",),
    "database_port": ("network.destination.port", "out.port"),
}
"""The fields of a `Peer`. Rollups store the resulting names, so a new key renames a node.

In a libp2p network, a peer id takes the place of the network address. The last two fields count
only for a database, because their senders also record them on the spans of sockets.
"""

HTTP_HOST: Final = ("http.host",)

CALLEE_ADDRESS: Final = "zerostate.callee.address"
"""The host and any port of a failed call without a URL. Only its standard form has this."""

RELAY: Final = ("relay.peer.id",)
"""The ``service.instance.id`` of an intermediary that forwards a call without recording it."""

# The task network. A test compares these names with its registry.
NETWORK_SCOPE: Final = "zerostate."
NETWORK_CHECKS: Final = ("task.executor.check", "task.queue.check")
NETWORK_KEYS: Final = {
    "peer": "peer.id",
    "code": "error.type",
    "program": "manifest.name",
    "fuel": "wasm.fuel.used",
    "close_reason": "connection.close_reason",
    "peer_name": "peer.name",
    "attempt": "task.attempt",
}
"""The fields of `PeerFacts`, in spans whose scope starts with `NETWORK_SCOPE`."""

# The source line that started a span.
CODE_FILE: Final = ("code.file.path", "code.filepath")
CODE_LINE: Final = ("code.line.number", "code.lineno")
CODE_FUNCTION: Final = ("code.function.name", "code.function")

# Databases. Datadog and OpenCensus write ``sql.query``, and Micrometer ``jdbc.query[0]``.
DB_SYSTEM: Final = PEER_KEYS["system"]
STATEMENT: Final = ("db.query.text", "db.statement", "sql.query", "jdbc.query[0]")
MARKED_STATEMENTS: Final[Mapping[str, tuple[str, str]]] = {
    "resource.name": ("span.type", "sql")
}
"""The attributes that hold a statement only if a second attribute has the given value."""

DB_SUMMARY: Final = ("db.query.summary",)
DB_OPERATION: Final = ("db.operation.name", "db.operation")
COLLECTION: Final = (
    "db.collection.name",
    "db.sql.table",
    "db.mongodb.collection",
    "db.cassandra.table",
    "aws.dynamodb.table_names",
)
PARAMETER_PREFIXES: Final = ("db.query.parameter.", "db.statement.parameters")

SQL_DIALECTS: Final = {
    **dict.fromkeys(("postgresql", "postgres", "cockroachdb"), "postgresql"),
    **dict.fromkeys(("mysql", "mariadb", "tidb"), "mysql"),
    **dict.fromkeys(("microsoft.sql_server", "mssql", "sqlserver"), "sql_server"),
    **dict.fromkeys(("sqlite", "sqlite3"), "sqlite"),
    **dict.fromkeys(("oracle.db", "oracle"), "oracle"),
}
KEY_VALUE_SYSTEMS: Final = frozenset(("redis", "valkey", "memcached"))
DOCUMENT_SYSTEMS: Final = frozenset(
    ("mongodb", "mongoose", "elasticsearch", "opensearch")
)

LOOKUP_COMMANDS: Final = (
    "GET|GETS|HGET|HGETALL|HMGET|HEXISTS|EXISTS|SMEMBERS|SISMEMBER|SCARD|ZSCORE|ZCARD"
    r"|LLEN|TTL|JSON\.GET|FIND|FINDONE|FINDBYID|COUNT|COUNTDOCUMENTS|GETITEM"
)
"""The commands of Redis, Memcached, MongoDB and DynamoDB that read one key or filter."""

SCRIPT_COMMANDS: Final = "(?i)(?:EVAL(?:SHA)?|FCALL)(?:_RO)?"
"""The commands of Redis whose arguments may be any data, including line breaks."""

BLOCKING_COMMANDS: Final = (
    "B[LR]POP|BRPOPLPUSH|BLMOVE|B[LZ]MPOP|BZPOP(?:MIN|MAX)|XREAD(?:GROUP)?"
    "|[PS]?SUBSCRIBE|LISTEN|WAIT(?:FOR|AOF)?|GETMORE|RECEIVE(?:MESSAGE)?|POLL"
    "|STREAMINGPULL|WATCH"
)
"""The commands and RPC methods that wait for data by design."""

CURSOR_QUERIES: Final = ("FIND", "AGGREGATE")
CURSOR_READ: Final = "GETMORE"
ENDLESS_CURSORS: Final = r"""\$changeStream|["']tailable["']"""
"""MongoDB reads further results of a query and the events of a stream with the same command."""

ROW_NAMES: Final = r"^(?:sql\.rows|result-set|generated-keys|PDOStatement::fetchAll)$"
"""The names of spans that iterate over the result of the preceding statement."""

PREPARATION_NAMES: Final = r"(?i)prepare"
"""Finds the spans that record a statement, but leave its execution to the calls that link to them."""

CONNECTION_NAMES: Final = (
    r"(?i)^(?:connect(?: \S+)?"  # SQLAlchemy, ioredis, otelpgx, Npgsql
    r"|(?:pg|pg-pool|sql\.connector)\.connect"  # node-postgres, otelsql
    r"|sql\.conn\.reset_session"
    r"|redis-connect|redis\.dial"  # node-redis, go-redis
    r"|(?:generic-)?pool\.acquire"  # generic-pool, otelpgx
    r"|[\w.$]*\.getConnection"  # JDBC data sources, node-oracledb
    r"|prisma:engine:connection"
    r"|PDO::(?:__construct|connect)"
    r"|HTTP wait_for_connection \S+)$"  # .NET
)
"""The names of spans that open a connection or wait for a pool. Valid in Python and RE2."""

PARSING_SCOPES: Final = frozenset(("io.opentelemetry.jdbc",))
"""The instrumentations that name a span after its database only if they found no statement to parse."""

HELD_CONNECTION: Final = "connection"
"""The name of a database span that lasts until its connection is released, whatever the program does meanwhile."""

DRIVER_STEP_NAMES: Final = (
    f"{ROW_NAMES}|^{HELD_CONNECTION}$|(?i:{CONNECTION_NAMES.removeprefix('(?i)')})"
)
"""The spans that accompany a statement, and are no further call to its database."""

MIN_WAIT_S: Final = 0.5
"""A caller that leaves sooner has changed its mind. One that leaves later has given up waiting."""

MIN_WAIT_NS: Final = round(MIN_WAIT_S * NS_PER_S)

# HTTP and RPC.
ERROR_TYPE: Final = "error.type"
ERROR_MESSAGE: Final = "error.message"
HTTP_METHOD: Final = ("http.request.method", "http.method")
URL: Final = PEER_KEYS["authority"]
URL_PATH: Final = ("http.target", "url.path")
URL_QUERY: Final = ("url.query",)
ROUTE: Final = ("http.route", "url.template")
HTTP_STATUS: Final = ("http.response.status_code", "http.status_code")
PROXY_FLAGS: Final = ("response_flags",)
RPC_SYSTEM: Final = ("rpc.system.name", "rpc.system")
JSON_RPC: Final = "jsonrpc"
MCP_METHOD: Final = ("mcp.method.name",)
RPC_METHOD: Final = ("rpc.method",)
GRPC_CODE: Final = "rpc.grpc.status_code"
JSON_RPC_CODE: Final = "rpc.jsonrpc.error_code"
RPC_STATUS: Final = (
    "rpc.status_code",
    "rpc.response.status_code",
    GRPC_CODE,
    "rpc.connect_rpc.error_code",
    JSON_RPC_CODE,
    "grpc.status_code",  # Envoy
)

SWITCHING_PROTOCOLS: Final = "101"
"""The span of a request with this status lasts as long as its WebSocket session."""

SCHEME: Final = ("url.scheme", "http.scheme")
SESSION_SCHEMES: Final = "wss?"
"""ASGI's instrumentation records the status 200 for a WebSocket, which only its scheme reveals."""

OVERLOAD_STATUSES: Final = ("HTTP 499", "gRPC status 8")
"""A server that marks one of these as an error may well be at fault."""

NOT_FOUND_STATUSES: Final = ("HTTP 404", "gRPC status 5")

DENIED_STATUSES: Final = ("HTTP 401", "HTTP 403", "gRPC status 7", "gRPC status 16")
"""The server does not accept the credentials of its client."""

JSON_RPC_REJECTIONS: Final = frozenset(("-32700", "-32600", "-32601", "-32602"))
"""The codes for invalid JSON, an invalid request, an unknown method and invalid parameters."""

MCP_NOT_FOUND: Final = "-32002"
"""The code for an unknown resource. Other users of JSON-RPC give it other meanings."""

PROBE_WORDS: Final = (
    r"(?i)(?:[/. ]_?(?:health(?:z|y|[-_]?check)?|read(?:y|yz|iness)|live(?:z|ness)?|alive"
    r"|ping|metrics)"
    r"|(?:^|^[A-Z]+ )/up\b|^GET up\b)"  # Rails and Laravel, only as the first segment
)
PROBE_NAMES: Final = f"{PROBE_WORDS}(?:/|$)"
"""Matches the operations that an orchestrator or a monitor calls, and no user."""

EVERYDAY_PROBE_WORDS: Final = frozenset(
    ("health", "healthy", "ready", "live", "alive", "ping", "metrics")
)
"""Those that also name an application's resources, as in ``/products/health``."""

OPERATOR_SEGMENTS: Final = (
    r"(?i)[-_.].*|q|actuator|admin|debug|internal|manage(?:ment)?|monitor(?:ing)?|ops"
    r"|probes?|status|sys(?:tem)?"
)
"""Matches the segments of a path under which frameworks and operators put probes."""

API_SEGMENTS: Final = r"(?i)api|rest|v\d[\w.]*"
"""Likewise for the root of an API, whose ``metrics`` are the application's data."""

LONG_POLL_NAMES: Final = (
    r"(?:^|[/. ])(?:(?:Long)?Poll|Watch|Subscribe)(?:[A-Z]\w*)?$|(?i:long[-_]?poll)"
)
"""Matches the RPC methods and routes that wait for an event by design."""

POLL_PARAMETER: Final = "transport=polling"
POLL_QUERY: Final = f"(?:^|[?&]){POLL_PARAMETER}(?:[&#]|$)"
"""Finds the mark of Engine.IO and Socket.IO, whose ``GET`` waits for an event. Valid in Python and RE2."""

LOCAL_ENVIRONMENTS: Final = frozenset(("dev", "development", "local"))
"""The environments in which programs are stopped all the time."""

GATEWAY_STATUSES: Final = ("502", "504")
"""A reverse proxy records these on its client span when the backend does not respond."""

UNANSWERED_PROXY_FLAGS: Final = frozenset(("UF", "UH", "UC", "UT"))
"""Envoy's flags for an upstream that is unreachable, unhealthy, disconnected or late."""

GRPC_STATUSES: Final = (
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
)
"""The names of the status codes, by number."""

# Messaging. The rest is in `message_keys`.
QUEUE: Final = (
    "messaging.destination.name",
    "messaging.destination",
    "messaging.source.name",
    "bullmq.queue.name",
)
RETRY_REASON: Final = ("celery.retry.reason",)
RETRY_EXCEPTION: Final = r"^Retry (?:in|at) [^ ]+(?: [0-9][^ ]*)?: ([\w.]+)\(((?s:.*))"
"""Captures the type and the arguments of the exception in a reason. Valid in Python and RE2.

Celery's instrumentation records no other trace of it. A task that only waits has no exception.
"""

JOB_RESULTS: Final = ("celery.state", *RETRY_REASON)
QUEUE_WAIT_S: Final = "zerostate.queue.wait_s"

# Generative AI, including OpenInference, the Vercel AI SDK and Pydantic AI.
MODEL: Final = (
    "gen_ai.request.model",
    "gen_ai.response.model",
    "llm.model_name",
    "ai.model.id",
)
AI_OPERATION: Final = ("gen_ai.operation.name",)
AGENT_OPERATIONS: Final = frozenset(("invoke_agent", "create_agent", "invoke_workflow"))
TOOL: Final = ("gen_ai.tool.name", "tool.name", "ai.toolCall.name")
TOOL_ARGUMENTS: Final = (
    "gen_ai.tool.call.arguments",
    "ai.toolCall.args",
    "tool_arguments",
    "input.value",
)
TOOL_RESULT: Final = (
    "gen_ai.tool.call.result",
    "ai.toolCall.result",
    "tool_response",
    "output.value",
)
INPUT_TOKENS: Final = (
    "gen_ai.usage.input_tokens",
    "gen_ai.usage.prompt_tokens",
    "llm.token_count.prompt",
)
OUTPUT_TOKENS: Final = (
    "gen_ai.usage.output_tokens",
    "gen_ai.usage.completion_tokens",
    "llm.token_count.completion",
)
CACHE_READ_TOKENS: Final = (
    "gen_ai.usage.cache_read.input_tokens",
    "gen_ai.usage.cache_read_input_tokens",
    "gen_ai.usage.input_tokens.cached",
    "gen_ai.usage.details.cache_read_tokens",
    "llm.token_count.prompt_details.cache_read",
)
CACHE_WRITE_TOKENS: Final = (
    "gen_ai.usage.cache_write.input_tokens",
    "gen_ai.usage.cache_creation.input_tokens",
    "gen_ai.usage.cache_creation_input_tokens",
    "gen_ai.usage.details.cache_write_tokens",
    "llm.token_count.prompt_details.cache_write",
)
REASONING_TOKENS: Final = (
    "gen_ai.usage.reasoning.output_tokens",
    "gen_ai.usage.output_tokens.reasoning",
    "gen_ai.usage.details.reasoning_tokens",
    "llm.token_count.completion_details.reasoning",
)
AI_INSTRUCTIONS: Final = "gen_ai.system_instructions"
AI_INPUT: Final = ("gen_ai.input.messages", "gen_ai.prompt")
AI_OUTPUT: Final = ("gen_ai.output.messages", "gen_ai.completion")
"""A list of messages, and the prefix of the older ``gen_ai.completion.0.role``."""
AI_MESSAGES: Final = (AI_INPUT[0], AI_OUTPUT[0], f"{AI_INPUT[1]}.0.role")
AI_CHOICE_EVENT: Final = "gen_ai.choice"
AI_MESSAGE_EVENTS: Final = {
    **{f"gen_ai.{r}.message": r for r in ("system", "user", "assistant", "tool")},
    AI_CHOICE_EVENT: "assistant",
}
"""The default role of each event that holds one message, as in conventions up to 1.36."""
AI_EVENT_CONTENT: Final = "gen_ai.event.content"
EVENT_NAME: Final = "event.name"

# On whose behalf a request is made. OpenTelemetry defines the dotted names of ``user`` and
# ``enduser``, and none for tenants. Datadog writes ``usr.id``.
USER_ID: Final = ("user.id", "enduser.id", "user.hash")
"""The only ones whose values may be counted together. A name or an address is another
spelling of the same user, or the account of a service."""

USER: Final = (
    *USER_ID,
    *("enduser.pseudo.id", "usr.id", "user_id", "userId", "app.user.id"),
    *("user.name", "user.email"),
)
TENANT: Final = (
    *("tenant.id", "tenant_id", "tenantId", "app.tenant.id", "tenant.name", "tenant"),
    *("organization.id", "organization_id", "organisation.id", "org.id", "org_id"),
    *("customer.id", "customer_id", "customerId"),
    *("account.id", "account_id", "accountId", "workspace.id", "workspace_id"),
)

LOG_MESSAGE: Final = ("logfire.msg",)

# Kubernetes and the Collector.
UNKNOWN_SERVICE: Final = "unknown_service"
OBJECT_NAME: Final = "k8s.object.name"
"""The resource attribute of a Kubernetes event that names its pod or node."""

EVENT_REASON: Final = ("k8s.event.reason",)

# Exceptions and feature flags, as the attributes of events.
EXCEPTION_EVENT: Final = "exception"
EXCEPTION: Final = ("exception.type", "exception.message", "exception.stacktrace")
STACK_ATTRIBUTES: Final = (EXCEPTION[2], "error.stack")
"""The stack trace as an attribute of a span, beside `ERROR_TYPE` and `ERROR_MESSAGE`."""

FLAG_EVENT: Final = "feature_flag.evaluation"
FLAG_KEY: Final = "feature_flag.key"
FLAG_RESULT: Final = (
    "feature_flag.result.variant",
    "feature_flag.variant",
    "feature_flag.result.value",
)

NAME_RESOLUTION_ERRORS: Final = (
    r"(?i)name ?resolution|getaddrinfo|gaierror|ENOTFOUND|EAI_AGAIN|UnknownHost"
    r"|no such host|name or service not known|nodename nor servname|DNS resolution"
    r"|could not (?:resolve|translate) host|failed to resolve|lookup \S+ on \S+:53"
)
"""Matches the errors of glibc, Python, Node.js, the JVM, Go, .NET, gRPC, curl and libpq."""

RESPONSE_EXCEPTIONS: Final = (
    r"(?:(?:HTTP)?(?:InternalServerError|ServiceUnavailable|BadGateway)(?:Exception)?"
    r"|(?:HTTP|Http|ResponseStatus)Exception)\b"
)
"""Matches the types of the exceptions that only stand for the response of a web framework."""

CONFIDENTIAL_WORDS: Final = (
    r"passw(?:or)?d|pwd|secret|token(?![a-z])|authorization|cookie|credential|signature"
    r"|(?:api|access|private|signing|session)[._-]?key|connection[._-]?string"
)

SDK_LOGGERS: Final = (
    r"(?:io\.)?opentelemetry\.(?!sdk\._logs(?:\._internal)?$|instrumentation\.(?:log|structlog))"
    r"|zerostate\.telemetry"
)
"""Matches the start of the scopes of an SDK's own records, but not those of its log bridges."""

INVALID_CALL_ERRORS: Final = (
    r"(?i)does(?: not|n't) exist|no such (?:column|table|function)|unknown (?:column|command)"
    r"|invalid (?:column|object) name|syntax|violates|HTTP 4(?:0[045]|1[0-5]|22)"
    r"|INVALID_ARGUMENT|UNIMPLEMENTED"
)
"""Matches the errors with which a working callee refuses what its caller has sent."""

DATABASE_STATE_ERRORS: Final = (
    r"password authentication failed|no pg_hba\.conf entry|too many clients already"
    r"|remaining connection slots are reserved|in a read-only transaction"
    r"|the database system is (?:starting up|shutting down|in recovery mode)"
    r"|Access denied for user '|Login failed for user '|--(?:super-)?read-only option"
    r"|invalid username-password pair|max number of clients reached"
    r"|when used memory > 'maxmemory'|against a read only replica"
    r"|attempt to write a readonly database|database or disk is full"
)
"""Matches the errors with which a database refuses a call, whichever statement it has."""

CONNECTION_ERRORS: Final = (
    r"[Cc]onnection refused|ECONNREFUSED|[Tt]oo many connections"
    r"|[Aa]uthentication (?:required|failed)|server closed the connection"
)
"""Like `DATABASE_STATE_ERRORS`, but these words do not reveal that a database is meant."""


CALL_KEYS: Final = (
    *DB_SYSTEM,
    *STATEMENT,
    *DB_SUMMARY,
    *DB_OPERATION,
    *COLLECTION,
    *HTTP_METHOD,
    *URL,
    *ROUTE,
    *RPC_METHOD,
    *QUEUE,
    *message_keys.OPERATION,
    *MODEL,
    *AI_OPERATION,
    *TOOL,
)
"""The attributes that determine the kind and the template of a call, and whether it blocks."""

STATUS_KEYS: Final = (*HTTP_STATUS, *RPC_STATUS, *PROXY_FLAGS)
"""The attributes that determine the status of a call."""

EPHEMERAL: Final = frozenset(
    (
        *("service.instance.id", "container.id", "k8s.pod.uid", "faas.instance"),
        *("process.pid", "process.parent_pid", "process.creation.time"),
        *("thread.id", "thread.name", "client.port", "source.port"),
        *("network.local.port", *PEER_KEYS["port"][1:]),
    )
)
"""The attributes that change with every restart, thread or connection."""

MEASURE_SUFFIXES: Final = (".port", ".size", "_length", "-length")
"""The endings of attributes whose values are numbers, even if they are recorded as text."""


_WORD_START: Final = r"(?:(?<![A-Za-z])|(?<=[a-z])(?=[A-Z]))"

TIMINGS: Final = (
    rf"{_WORD_START}(?i:(?:up|wall|cpu)?time|duration|latency|elapsed|wait|delay|lag|attempt"
    r"|retry|retries|resend|timestamp|deadline)(?![a-z])|[._](?i:ms|ns|us|s|seconds)$"
)
"""Matches the attributes that measure a slowdown or a failure, and so cannot explain one."""

RESULTS: Final = rf"{_WORD_START}(?i:response|result|outcome|exit[._]?code|fail|success|rows|reason|hit$)"
"""Matches the attributes that a failure itself changes."""

IDENTIFIERS: Final = (
    rf"{_WORD_START}(?<![._]per[._])"
    r"(?i:id|uu?id|guid|pid|key|hash|code|number|no|nr|ref|serial|sku|isbn|ean"
    r"|zip|(?:zip|post|postal|bar)code|phone|port|version|revision|build|type|kind|status"
    r"|category|region|zone|shard|partition|year"
    r"|(?:tenant|user|customer|account|client|merchant|store|order|product)(?:id)?)[0-9]*$"
)
"""Matches the attributes whose last word names an identifier or a code."""

QUANTITIES: Final = (
    rf"{_WORD_START}(?i:size|length|count|total|amount|limit|depth|width|height"
    r"|bytes|items|rows|tokens)(?![a-z])"
)
"""Matches the attributes that have the name or the unit of a quantity."""


def is_outcome(key: str) -> bool:
    """Return whether an attribute or field describes the result of a span."""
    prefixes = "status", "error", "exception", "otel.status"
    suffixes = "status_code", "status_text", "statusMessage"
    return key.startswith(prefixes) or key.endswith(suffixes) or key in JOB_RESULTS


def is_descriptive(key: str) -> bool:
    """Return whether an attribute can explain why some requests of an operation are affected."""
    return not (
        key in EPHEMERAL or key in ROUTE or is_outcome(key) or re.search(TIMINGS, key)
    )


def first_text(attributes: Mapping[str, object], *keys: str) -> str:
    """Return the first non-empty value among `keys` as a string, or an empty string."""
    for key in keys:
        if value := attributes.get(key):
            return str(value)
    return ""


def first_of(attributes: Mapping[str, object], keys: tuple[str, ...]) -> str:
    """Return the first non-empty string or integer among `keys`, including 0, as text."""
    values = (attributes.get(key) for key in keys)
    return next((str(v) for v in values if v != "" and type(v) in (str, int)), "")
