# Input of generate_references.py. A module that is named here becomes public (see
# public_surface.py).
introductions:
  config: |
    Every settings class, with the types and defaults of its fields. A field whose default is `None` also accepts it.
  cli: |
    Every command and option of `zerostate`. `zerostate COMMAND --help` prints the same text.
    An option takes precedence over its [environment variable](environment.md).
    In general, exit code 1 means a failed operation, 2 invalid input, and 3 a problem with the environment, such as storage.
  http-api: |
    Every route of the UI port (16686 by default) and the OTLP/HTTP port (4318).
    [openapi.json](openapi.json) describes the API routes in OpenAPI 3.1.
  environment: |
    Every `ZEROSTATE_*` and `OTEL_*` variable that ZeroState reads. Command-line options and
    arguments in code take precedence over variables. The tracing library ignores an invalid
    value with a warning, and `zerostate doctor` prints the effective settings.
    An `OTEL_EXPORTER_OTLP_TRACES_*` variable takes precedence over its general form.
  stack_variables: |
    Each of these variables sets an option of [`zerostate up`](cli.md#zerostate-up), where it is
    described. Flags take `1` or `0`. `ZEROSTATE_DATA` also applies to `backup`, `repair` and `token`,
    and `ZEROSTATE_VERBOSE` to every command.
  api: |
    The signatures of the modules that are supported for use in your own code. For the complete
    docstrings, with arguments and exceptions, use `help()` or `python -m pydoc MODULE`.

    A function without a return type returns `None`, except that a `trace_*` method returns a context manager that
    yields the linked span. The value of a `StrEnum` member is its name in lower case.

    Names that the manual does not show are internal, and may change.

command_notes:
  zerostate run: Its [options](../start/trace-your-program.md#options) are described with its rules.

settings:
  - zerostate.telemetry.config.TelemetryConfig
  - zerostate.telemetry.config.BatchConfig
  - zerostate.telemetry.recorder.limits.SpanLimits
  - zerostate.telemetry.sanitising.config.SanitiseConfig
  - zerostate.telemetry.trust.TrustPolicy
  - zerostate.telemetry.export.destination.DestinationConfig
  - zerostate.telemetry.export.destination.SpoolConfig
  - zerostate.telemetry.export.retry.RetryConfig
  - zerostate.telemetry.export.tls.TlsConfig
  - zerostate.stack.config.StackConfig
  - zerostate.stack.bounds.StoreBounds
  - zerostate.node.config.NodeConfig
  - zerostate.p2p.config.P2PConfig
  - zerostate.guild.config.GuildConfig
  - zerostate.execution.config.ExecutionConfig
  - zerostate.payment.config.PaymentConfig
  - zerostate.payment.chain.config.ChainConfig
  - zerostate.payment.watchtower.config.WatchtowerConfig

# Fields that only the command line sets.
internal: [StackConfig.chosen, StackConfig.retention]

# Class -> the class that describes them -> fields. Their types and defaults must be equal.
same_settings:
  P2PConfig:
    NodeConfig: [mdns, group, bootstrap, relays, relay_service, max_connections, health_interval_s, dht, announce]
  GuildConfig:
    NodeConfig: [price_per_gigafuel]
  ExecutionConfig:
    NodeConfig: [max_module_bytes, max_input_bytes, max_task_wall_s, compile_timeout_s]
  WatchtowerConfig:
    PaymentConfig: [passphrase_file]
    NodeConfig: [otlp_endpoint, tracing]

# Fields that an option of `zerostate up` describes.
setting_options:
  StackConfig:
    otlp_http_port: --otlp-http
    otlp_grpc_port: --otlp-grpc
    ui_port: --ui
    cors_origins: --cors-origin
    read_only: --read-only
    alerts: --alerts
    pipelines: --config
    requires_tokens: --require-tokens
    open_otlp: --open-otlp
    health_socket: --health-socket
    public_url: --public-url
    trusted_proxies: --trusted-proxy
    user_header: --user-header
    triage_users: --triage-user
    notify_users: --notify-user
    audit_log: --audit-log

# Methods that only implement an interface, which the page describes once.
inherited_methods:
  ConsoleTarget: &target [component_type, server, open]
  FileTarget: *target
  HttpTarget: *target
  AlwaysOff: &sampler [intent, decide]
  AlwaysOn: *sampler
  Annotated: *sampler
  Ceiling: *sampler
  ConsistentProbability: *sampler
  ParentBased: *sampler
  Rules: *sampler
  SystemClock: [wall_ns, monotonic_ns]

# Classes whose instances come from a function, so the page omits their constructors.
from_factories: [TelemetryHandle, LogOutput, Sanitiser, TaskFuture, PeerNode, GuildService, ChannelManager,
  PaymentStream, TaskRunner]

# Classes, functions and methods that exist for ZeroState's own code. The page only names them.
plumbing:
  zerostate.telemetry: [LayerTracer]
  zerostate.telemetry.helper: [merged]
  zerostate.telemetry.export: [Encoded, ExportPipeline, SpanLedger, parse_headers]
  zerostate.telemetry.sampling: [restart_trace_state, usable_sampler]
  ParentBased: [only_follows]
  Sanitiser: [free_chars]
  zerostate.stack.config: [StackUrls]
  zerostate.p2p.logs: [keep_libp2p_quiet]
  GuildService: [join_last_if, dissolve_soon, is_member_of_a_guild, end_expired, sweep]
  ChannelManager: [reach_chain, begun_on, latest_views, counterparties]
  TaskRunner: [current_span, cache_counts]
  zerostate.execution.signed_manifest: [seal_document, is_sealed]
  P2PTracer: [record_dht, record_health, record_repeat, record_peers]
  PeerNode: [serve_group, open_group_stream, relay_limit, relations, trusted, disconnect_all, responsive]
  PaymentTracer: [traceparent_of, told_within, aside, record_nonce, record_close, record_settlement, record_sent,
    record_confirmed, record_state, record_verdict]
  ExecutionTracer: [start_program_phase, fail_program_phase]
  zerostate.execution.tracing: [record_manifest, record_code, record_busy_time, record_exit, record_near_limit,
    record_stderr, record_live_stderr, record_usage, record_outcome, record_receipt]

# Section -> variable -> the settings class that describes it, or [default, description].
# The variables of `zerostate up` are taken from its options.
variables:
  Commands and peers:
    ZEROSTATE_URL: ["`http://127.0.0.1:16686`", "URL of the stack that query commands use (`--url`)."]
    ZEROSTATE_TOKEN: ["", "Read token that query commands send to the stack."]
    ZEROSTATE_NODE: ["`$XDG_DATA_HOME/zerostate-node`", "Settings file or data directory of the node to run or control (`--node`)."]
    ZEROSTATE_INPUT: ["", "Set for the program of a job's task, in the sandbox: the name of its input."]
    ZEROSTATE_PAYMENT_PASSPHRASE: ["", "Passphrase of the payment key, if no passphrase file is configured."]
    ZEROSTATE_COMPILED: ["", "`0` disables the compiled modules and runs their Python source instead."]
    OTEL_RESOURCE: ["", "Fallback for `OTEL_RESOURCE_ATTRIBUTES` in the `env` detector of `resourcedetection`, as in the Collector."]
  "Tracing library: general":
    OTEL_SDK_DISABLED: TelemetryConfig
    OTEL_SERVICE_NAME: TelemetryConfig
    OTEL_RESOURCE_ATTRIBUTES: ["", "Additional resource attributes, as comma-separated `key=value` pairs."]
    OTEL_EXPERIMENTAL_RESOURCE_DETECTORS: ["", "Comma-separated names of installed OpenTelemetry resource detectors to run."]
    OTEL_PROPAGATORS: ["`tracecontext,baggage`", "Comma-separated propagators, or `none`. Others, such as `b3` and `jaeger`, require their OpenTelemetry packages."]
    OTEL_TRACES_SAMPLER: ["`parentbased_always_on`", "`always_on`, `always_off`, `traceidratio` or `jaeger_remote`, each optionally prefixed with `parentbased_`."]
    OTEL_TRACES_SAMPLER_ARG: ["`1`", "Sampling rate from 0 to 1, or the `key=value` settings of `jaeger_remote`."]
    ZEROSTATE_SAMPLE_BY_OUTCOME: ["`true`", "Whether a sampling rate between 0 and 1 also keeps [failed and slow work](../instrument/sampling.md#failed-and-slow-work)."]
    OTEL_LOG_LEVEL: ["", "Level of the library's own logger."]
  "Tracing library: export":
    OTEL_TRACES_EXPORTER: ["`otlp`", "Comma-separated exporters: `otlp`, `console` and `otlp/stdout`; or `none`."]
    OTEL_EXPORTER_OTLP_ENDPOINT: ["`http://localhost:4318`; port 4317 for gRPC", "Base URL of the receiver; for HTTP, `/v1/traces` is appended. The `TRACES` form is used as is."]
    OTEL_EXPORTER_OTLP_PROTOCOL: TelemetryConfig
    OTEL_EXPORTER_OTLP_HEADERS: ["", "Request headers, as comma-separated `name=value` pairs with percent-encoded values."]
    OTEL_EXPORTER_OTLP_COMPRESSION: ["`none`", "`none`, `gzip` or `zstd` (HTTP only)."]
    OTEL_EXPORTER_OTLP_TIMEOUT: TelemetryConfig
    OTEL_EXPORTER_OTLP_INSECURE: TelemetryConfig
    OTEL_EXPORTER_OTLP_CERTIFICATE: ["system trust store", "PEM file with the CA certificates for verifying the receiver. Query commands also use it to verify the stack."]
    OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE: TelemetryConfig
    OTEL_EXPORTER_OTLP_CLIENT_KEY: TelemetryConfig
    OTEL_BSP_MAX_QUEUE_SIZE: BatchConfig
    OTEL_BSP_MAX_EXPORT_BATCH_SIZE: BatchConfig
    OTEL_BSP_SCHEDULE_DELAY: BatchConfig
    OTEL_BSP_EXPORT_TIMEOUT: TelemetryConfig
    ZEROSTATE_RUNNING_SPANS: TelemetryConfig
    ZEROSTATE_STACK_SAMPLING: TelemetryConfig
    ZEROSTATE_POOL_PROPAGATION: TelemetryConfig
    ZEROSTATE_SPOOL_DIR: TelemetryConfig
  "Tracing library: span limits":
    OTEL_ATTRIBUTE_COUNT_LIMIT: ["`128`", "Default for the three attribute count limits below."]
    OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT: SpanLimits
    OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT: SpanLimits
    OTEL_LINK_ATTRIBUTE_COUNT_LIMIT: SpanLimits
    OTEL_SPAN_EVENT_COUNT_LIMIT: SpanLimits
    OTEL_SPAN_LINK_COUNT_LIMIT: SpanLimits
    OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT: ["", "Maximum characters in a string attribute. If unset, only the sanitiser's `max_value_chars` applies."]
    OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT: ["", "Overrides the previous limit for span attributes."]
  Under zerostate run:
    OTEL_PYTHON_DISABLED_INSTRUMENTATIONS: ["", "Comma-separated names of instrumentations that are not activated."]
    OTEL_PYTHON_EXCLUDED_URLS: ["", "Comma-separated patterns of URLs that the HTTP instrumentations skip."]
    OTEL_PYTHON_INSTRUMENTATION_HTTP_CAPTURE_ALL_METHODS: ["", "If set, uncommon HTTP methods are recorded by name instead of as `_OTHER`."]
    OTEL_SEMCONV_STABILITY_OPT_IN: ["", "`http` selects the stable names of HTTP attributes and metrics, and `http/dup` both those and the old ones."]
    OTEL_CONFIG_FILE: ["", "Configuration file of the OpenTelemetry SDK; needs `opentelemetry-configuration`."]
    OTEL_METRIC_EXPORT_INTERVAL: ["`60000`", "Milliseconds between exports of metrics."]
    OTEL_EXPORTER_OTLP_METRICS_PROTOCOL: ["that of spans", "Protocol of the SDK's metric exporter, which this or any other OTLP variable for metrics selects."]
    OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_REQUEST: ["", "Request headers to record."]
    OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_RESPONSE: ["", "Response headers to record."]
  Under opentelemetry-instrument:
    OTEL_PYTHON_CONFIGURATOR: ["`zerostate`", "Configurator that starts tracing."]
    OTEL_METRICS_EXPORTER: ["", "The SDK's metric exporters. `zerostate run` defaults to `otlp`; `none` disables metrics."]
    OTEL_LOGS_EXPORTER: ["", "The SDK's log exporters."]
    OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED: ["`false`", "`true` attaches the SDK's handler to the root logger."]

examples:
  zerostate.execution.tracing: |
    Pass the outcome of `trace_rerun` to `record_rerun`.
  zerostate: |
    [Create spans](../instrument/spans.md) has examples for this module and the next two.
  zerostate.telemetry.environment: |
    [Propagate context](../instrument/context.md#send-context-to-a-child-process) has an example.
  zerostate.telemetry.logs: |
    [Send logs](../instrument/logs.md#write-json-logs-with-trace-ids) has an example.
  zerostate.telemetry.export: |
    [Export spans](../instrument/export.md#send-to-several-destinations) has examples. Every target has the methods of
    [`GrpcTarget`](#grpctarget), except `is_encrypted`.
  zerostate.telemetry.sampling: |
    [Sample traces](../instrument/sampling.md#choose-by-name-or-attribute) has an example. Every built-in sampler has the methods of
    [`ComposableSampler`](#composablesampler).
  zerostate.telemetry.sanitising: |
    [Keep secrets out of traces](../instrument/redaction.md) has an example.
  zerostate.telemetry.trust: |
    [Propagate context](../instrument/context.md#accept-context-from-third-parties) has an example.
  zerostate.client: |
    ```python
    from zerostate.client import Client

    # This needs a running node, which $ZEROSTATE_NODE selects, and an executor.
    with Client(budget=10**9) as client:
        future = client.submit("examples/tasks/word_count.wasm", b"one two three\n")
        print(future.result().output.decode(), end="")
    ```
  zerostate.execution.manifest: |
    ```python
    from hashlib import sha256

    from zerostate.evidence.identity import Identity
    from zerostate.execution.examples import word_count_module
    from zerostate.execution.manifest import Manifest, PriceTerms
    from zerostate.execution.signed_manifest import open_manifest, seal_manifest

    manifest = Manifest(
        name="word-count",
        version="1.0.0",
        module_sha256=sha256(word_count_module()).hexdigest(),
        price=PriceTerms(base=500, per_gigafuel=2000, max_total=10_000),
    )
    assert manifest.price.price(fuel_used=10**9) == 2500

    requester = Identity.generate()
    sealed = seal_manifest(requester, manifest)
    assert open_manifest(sealed, requester=requester.peer_id) == manifest
    ```
  zerostate.execution.bundle: |
    [Files](../network/writing-tasks.md#files) has the format and an example.
  zerostate.errors: |
    [The source](../../src/zerostate/errors/__init__.py) lists the exceptions.
  zerostate.testing: |
    ```python
    from zerostate.testing import SpanRecorder

    recorder = SpanRecorder()
    tracer = recorder.provider.get_tracer("shop")
    tracer.start_span("checkout", attributes={"cart.items": 2}).end()

    assert recorder.named("checkout").attributes["cart.items"] == 2
    ```

# Examples that are programs in examples/layers.
programs:
  zerostate.p2p: connect_to_peer.py
  zerostate.guild: create_guild.py
  zerostate.payment: open_channel.py
  zerostate.execution.runner: execute_module.py

modules:
  Tracing library:
    zerostate: Start and stop tracing.
    zerostate.telemetry: Instrumentation helpers, error recording and context propagation in messages.
    zerostate.telemetry.helper: Spans with task, peer, guild and channel attributes.
    zerostate.telemetry.environment: Context propagation to child processes.
    zerostate.telemetry.logs: Structured logs that carry trace ids.
    zerostate.telemetry.export: "Export destinations: HTTP, gRPC, files and vendor presets, with retries and a disk spool."
    zerostate.telemetry.sampling: Head samplers.
    zerostate.telemetry.sanitising: Redaction of secrets and sensitive attributes.
    zerostate.telemetry.trust: Policy for trace context received from other peers.
  Tracing stack:
    zerostate.stack.config: Ports, storage and access control.
    zerostate.stack.bounds: Retention limits.
  Task network:
    zerostate.client: Submit tasks and jobs to a node, in the style of `concurrent.futures`.
    zerostate.p2p: Signed, traced messages between peers, directly and over gossip.
    zerostate.p2p.logs: Suppression of libp2p's routine log output.
    zerostate.evidence.identity: A peer's signing key and peer id.
    zerostate.guild: Groups of peers with signed membership and encrypted messages.
    zerostate.payment: Payment channels between two peers.
    zerostate.execution.runner: Sandboxed execution of WebAssembly modules.
    zerostate.execution.config: Workers, limits and the module cache.
    zerostate.execution.tracing: The spans of the execution layer.
    zerostate.execution.examples: Bundled example modules.
    zerostate.execution.manifest: Task manifests, with their resource limits and prices.
    zerostate.execution.signed_manifest: Signing and verification of manifests.
    zerostate.execution.bundle: Packing and unpacking of a task's files.
  Common:
    zerostate.errors: The exception hierarchy and its error codes.
    zerostate.ids: Types, generators and parsers for task, guild, peer and channel ids.
    zerostate.clock: The clock interface and `SystemClock`.
    zerostate.units: Types and parsers for amounts, sizes and durations.
    zerostate.testing: "Test utilities: a fake clock, a span recorder and trace assertions."
