# The parts of the HTTP API reference that the route table does not provide.

conventions: |
  ## Authentication

  On loopback, no token is needed by default. With `--host`, send `Authorization: Bearer TOKEN`, or `ZeroState-Token: TOKEN` if a proxy needs that header; see
  [Access](../operate/access.md). `/v1/*` and `/api/zs/import` require the write permission,
  `/api/zs/delete` and the paths below it the delete permission, `POST` requests under `/api/zs/triage` the triage permission,
  those under `/api/zs/destinations` the notify permission and `Content-Type: application/json`, and the other routes of the UI port the read permission. The UI port rejects cross-origin requests.

  ## Errors

  | status | cause |
  |---|---|
  | 400 | invalid parameter or body, ambiguous trace ID prefix, or a comparison that timed out |
  | 401 | missing or unknown token |
  | 403 | missing permission, or a rejected `Host` or `Origin` header |
  | 404 | unknown route, trace, span or message |
  | 503 | the store is unavailable, or too many requests are in flight |

  | API | error body |
  |---|---|
  | `/api/zs`, `/api/v3` | `{"error": {"httpCode": 400, "message": "…"}}` |
  | Jaeger v1, and unknown paths under `/api` | `{"data": null, "errors": [{"code": 400, "msg": "…"}]}` |
  | Tempo; authentication and request limit errors on the UI port | plain text |

  In both JSON forms, `position` is the offset of a TraceQL syntax error, and `candidates` lists the
  trace IDs that match an ambiguous prefix. `prettyPrint=true` indents the responses of query routes
  under `/api`.

  ## Time ranges

  On `/api/zs`, a time is RFC 3339 or a Unix timestamp in s, ms, µs or ns; the unit is inferred from the
  magnitude. Views exclude `end`. It defaults to now, and `start` to `since` (default `1h`) before `end`. Jaeger and Tempo
  routes use the time formats of those APIs.

  ## Shared responses

  A response includes all data that was acknowledged before the request. A client that polls can waive this with
  `maxAge`, on the routes that list it. It may then receive the response to an otherwise equal request that is at most
  that much older, and whose `start` and `end` differ by no more than that. The `Age` header gives the age of a
  response in seconds. Requests that wait for a computation share its timeout or error.
  Deletions and triage decisions take effect at once. The web UI's automatic refresh uses `5s`.

  Incidents and error groups wait for the evaluation of that data. With `wait=false`, as in the web UI, they are the
  stored results of the last round, which is normally at most 20 s old. `/api/zs/evaluation` has their age.
  Above 500 spans per second, `wait=false` also leaves the newest [requests](requests.md#precision) and statements to the next round.

  At such rates, a *live view* returns the response that the stack has [published](../internals/derived-data.md#published-views) last, whose range ended
  `Age` seconds ago. It is a request with `wait=false` whose range ends now, and has either no `start` or one on a whole minute. This applies to
  the routes with `maxAge`, and to `/api/zs/tasks` and `/api/v3/trace-summaries`. Any `maxAge` limits its age to a minute, and `0s` asks for a new response.

  ## Partial results

  `"partial": true` marks an incomplete result: the search timed out, segment files are damaged, a trace has too
  many links, or [ClickHouse's rollups](../operate/clickhouse.md#views-and-rollups) lag. Except for a timeout,
  the body also has `warnings`, and the response has the `ZeroState-Partial` header; see
  [Damage and repair](../operate/backup.md#repair-a-damaged-directory). Paginated responses contain
  `nextPageToken` if there may be more results. Clients must ignore unknown response fields, and accept
  unknown values where a field lists its values.

# A route refers to these by name. `name!` is required; `name@variant` selects another description.
parameters:
  trace_id: trace ID in hex, or a unique prefix
  span_id: span ID in hex
  message_id: gossip message ID
  incident_id: the `id` of an incident
  group: "`users` or `tenants`"
  group_id: the `id` of an error group, or a unique prefix
  status: "`resolved`, `ignored` or `open`"
  status@errors: "`all` (the default), `unresolved`, `regressed`, `resolved` or `ignored`"
  words@errors: case-insensitive substrings of the title, operation, message, frames or endpoints
  words@queries: case-insensitive substrings of the statement or its database; they do not change `totalNano`
  sort@errors: "`impact` (the default), `count`, `last-seen` or `first-seen`"
  group@errors: the `id` of one group or a unique prefix; adds its `stackTrace`
  queue_id: the `id` of a queue and its consumer
  service@queues: the consuming service
  words@queues: case-insensitive substrings of the queue, the consumer or its group
  figure: "`sent` (the default), `done`, `retried`, `failed`, `deadLettered`, `waiting`, `scheduled`, `unknown`, `untracedSends`, or `waited` for the messages behind the percentiles"
  partition: the number of a partition, or -1 for the messages that have none
  minWait: with `figure=waited`, the shortest wait, such as `2s`; it is rounded down like a percentile
  offset@affected: the number of rows to skip
  offset@messages: the number of messages to skip
  database: the name of a database in the service graph
  destination: the `name` of a saved destination
  silence_id: the `id` of a silence
  labels: JSON object of the labels that a notification must all have
  start@silence: when the silence starts, as an RFC 3339 or Unix time; now by default, and at most 365 days ahead
  duration: time from the start until the silence expires, such as `2h`; at most `365d`
  comment: the reason; with `labels`, at most 2,000 characters
  deletion_id: the `id` of a deletion
  query.namespaces: "`true` returns colliding service names as `namespace/name`"
  tag: attribute name
  maxAge: accepts a [shared response](#shared-responses) of up to this age, such as `5s`; at most `60s`. With `wait=false`, a busy stack may return one of up to a minute
  wait: "`false` returns the [stored results](#shared-responses) at once"
  separateHealthChecks: "`true` moves [health checks](requests.md#health-checks) from the figures of a service to `healthChecks`"
  affected: "`true` adds the [users and tenants](../investigate/incidents.md#see-who-was-affected) that an incident affected, from its spans"
  traces: "`true` adds the [queries](requests.md#from-a-figure-to-its-traces) of each operation, or `spansExpired`"
  preview: with `wait=false`, `true` lets the findings of a large range omit rare operations, slow versions and slow attribute values; the response then has `preview`
  incidents: "`true` adds `incidentId` to the findings that an incident explains"
  start: start of the time range
  end: end of the time range
  since: length of the time range without `start`, such as `15m`
  since@backtest: period to evaluate; `24h` by default
  service: service name
  state: "`running` (the default) or `abandoned`"
  limit: maximum number of results
  minDuration: minimum elapsed time, such as `30s`
  environment: deployment environment, from `deployment.environment.name`
  step: interval of the time series in `points`, in whole minutes, such as `5m`
  operation: span name
  kind: span kind, such as `server`
  kinds: kinds of gaps, separated by commas; all by default
  pageToken: "`nextPageToken` of the previous response"
  arrivedAfter: "`position` of an earlier response, to get the records that have arrived since, whatever their timestamps; 0 asks for the first `position`, which ClickHouse does not have"
  arrivedUntil: "`position` of the first page, to exclude later arrivals from the next pages"
  limit@logs: page size; 100 by default, at most 1,000
  limit@tasks: page size in traces, and limit on the tasks of jobs; 50 by default, at most 200
  excludeJobs: "`true` omits the traces of the jobs in `/api/zs/jobs`"
  state@tasks: only the tasks with this `state`, such as `failed`
  judgement: only the tasks with this `judgement`, such as `contradicts`
  text@tasks: case-insensitive substring of the program, input, error type, a peer or an ID
  job: job ID, in a trace with several jobs; the first by default
  task: task ID, in a trace with several tasks; the first by default
  words: up to 16 case-insensitive substrings of the displayed message; quote a phrase
  exclude: like `words`, but none of them may occur
  logger: exact name of the logger
  id@logs: the `id` of a log record
  lines: records on each side; 10 by default, at most 200
  duplicate: selects among identical records, which share an `id`; the newest is 0, the default
  severity: minimum severity, as a name such as `warn` or an OTLP number
  attributes: JSON object of attributes that must match
  traceId: trace ID; without a time range, all time is searched
  spanId: span ID
  order: "`newest` (default) or `oldest`"
  q: TraceQL query for the spans to consider; all by default
  selection: TraceQL span filter; required without a baseline range
  selectionStart: start of the selection within the time range
  selectionEnd: end of the selection within the time range
  baselineStart: start of the baseline range; excludes `selection`
  baselineEnd: end of the baseline range
  form: "`segments` (default) or `columns`"
  text: text to search for
  of: attribute name, optionally prefixed with `span.` or `resource.`
  name: metric name
  step@metrics: length of a step, such as `30s`; by default, whole minutes that yield at most 120 steps
  groupBy: key of a data point or resource attribute; may be repeated 5 times
  kind@metrics: "`gauge`, `counter`, `up_down_counter` or `histogram`, if metrics share a name"
  unit: unit of the metric, if metrics share a name
  rule: "`id` of an active rule"
  incident: "`id` of an incident"
  query.serviceName: service name
  query.operationName: span name
  query.attributes: JSON object of attributes that must match
  query.traceql: TraceQL query, combined with the other conditions
  query.durationMin: minimum duration, such as `5ms`
  query.durationMax: maximum duration
  query.startTimeMin: RFC 3339; overrides `start`
  query.startTimeMax: RFC 3339; overrides `end`
  query.overlap: "`true` also matches spans that were still running at the start of the range"
  query.searchDepth: page size; 100 by default
  query.order: "`newest` (default), or `longest`, which returns a single page"
  query.pageToken: "`nextPageToken` of the previous response"

# Fields of the types in the stack's `*schemas.py` modules, as `field` or `Type.field`.
fields:
  Logs.position: the end of the searched records in the order of arrival; only with `arrivedAfter`
  QueueRow.consumer: empty if the queue has no traced consumer
  QueueRow.cluster: empty unless several Kafka clusters have a topic of this name
  QueueRow.clearNano: the time until the backlog is gone at its recent pace; omitted unless it shrinks
  QueueRow.scheduled: the messages and retries that are not due yet
  QueueFigures.waiting: the backlog at the end; omitted if it is not known
  QueueFigures.unknown: messages without a delivery, although later ones were processed
  QueueFigures.untracedSends: jobs whose send was not recorded; they are not among `sent`
  QueueSeries.partition: omitted for the messages that have none
  QueueMessage.count: the messages that it stands for, if one span has sent several
  QueueMessage.delivery: the last one
  jobSummary: where the time of the trace's first job went
  Incident.outcome: "what `failedRequests` and each operation's `failed` count: `failed`, `rejected`, or `failed or rejected`"
  jobTasks: number of that job's tasks
  p50: median duration in µs, estimated from a histogram
  p95: 95th percentile in µs, estimated
  p99: 99th percentile in µs, estimated
  RedMetrics.calls: number of calls
  CallMetrics.calls: number of calls
  ServiceGraph.calls: edges; durations are measured by the client
  errors: number of failed calls
  RedMetrics.rejected: number of [rejected](requests.md#outcomes) calls, which are not `errors`; omitted if there are none
  TimeRange.incomplete: "`true` if some traces have not been analysed yet, so that only the kind and status of their spans count"
  background: metrics of all spans; only for a service with neither requests nor jobs
  callsPerSecond: mean rate over the covered time
  dataStart: start of the oldest stored span, as Unix time in µs; 0 if there is none
  errorRatio: "`errors` divided by `calls`"
  estimated: "`true` if the figures are extrapolated from sampled spans"
  environments: the deployment environments that have spans, regardless of the filter
  ErrorGroupHistory.environments: those that had the error
  MetricList.environments: those that have metrics
  RedMetrics.total: sum of the durations in µs
  Point.start: Unix time in µs, rounded down to a minute
  TimeRange.start: Unix time in µs, rounded down to a minute
  TimeRange.end: Unix time in µs, rounded up to a minute
  SlowestSpan.duration: in µs
  OperationRow.kind: span kind in lower case
  OperationChange.kind: span kind in lower case
  OperationRow.points: non-empty steps; only with `step`
  ServiceRow.points: non-empty steps; only with `step`
  ServiceRow.forwarded: "the part of its requests that [a proxy](requests.md#behind-a-proxy) in the same environment counts too; subtract it from a total of several services"
  Point.forwarded: the same part as in the figures of the service; only in the points of a service
  ServiceRow.spans: metrics of its jobs, the `rootOperations`; only for a service without incoming calls
  atServer: durations measured by the server
  direction: "`in` if the other trace links to this one"
  Link.title: the route, if it differs from `rootOperationName`
  ownSpanIds: the spans of the requested trace that have this link
  rootServiceName: empty if the linked trace is not stored
  spanNames: up to 50 distinct names
  sameScope: "`true` if the baseline is limited to the scope of the selection"
  sameOperations: "`true` if the baseline is limited to the operations of the selection"
  Share.share: fraction of the set's spans that have the value
  restatesSelection: "`true` if the attribute is redundant with the selection"
  OperationChange.selection: null if there were no calls
  OperationChange.baseline: null if there were no calls
  RankedFinding.affected: number of the `analysed` requests that have the finding
  RankedFinding.count: number of affected requests in the whole time range
  RankedFinding.precision: "of `count`; an estimate is from a uniform sample"
  RankedQuery.trend: nanoseconds per minute, in steps that are aligned to multiples of `stepSeconds`
  RankedQuery.spanId: the slowest call
  QueryEndpoint.operation: empty for calls outside requests
  Edge.condition: TraceQL condition for the spans that name the topic or one of up to 3 `peers`; may be empty
  retries: "metrics of the [attempts of jobs that were retried](requests.md#messages), which the other figures omit"
  sessions: "metrics of its [WebSockets](requests.md#sessions) that have ended, which the other figures omit"
  rootOperations: the operations by which a service without incoming calls is measured
  ErrorOrigin.service: the service at fault
  droppedSpans: by reason
  refusedRequests: by reason
  otlpHttp: empty if the receiver is disabled
  otlpGrpc: empty if the receiver is disabled
  Silence.endsAt: when the silence expires
  foldedName: the name that the span would have as an endpoint, if that differs
  Incident.brief: the statements that add to the title, in sections
  Brief.advice: the first thing to check
  BriefLine.reason: the index in `reasons` of its evidence
  BriefLine.location: the innermost application frame of an exception
  Title.purpose: "`request` includes messages, tasks and jobs"
  omittedOperations: the number of affected operations that are not listed
  inexact: for each query that may not select exactly what is counted, the reason
  topics: what is reported without rules
  waiting: number of undelivered notifications
  endsAt: null if the alert is still firing
  widenedIntervalSeconds: the evaluation interval, if it differs from that of the rule's group
  RuleHistory.points: the end of each window as Unix time in ns, and the rule's most extreme value in it
  RuleDefinition.traceql: query for the spans that the rule measures; empty for a rule about queues
  AlertInstance.traceql: query for the spans that triggered the alert; empty for a rule about queues
  receivesCalls: "`true` if the metrics cover only incoming requests"
  DurationHistory.points: non-empty steps
  bounds: boundaries of the histogram buckets in µs
  reportedBy: the service that recorded the origin span
  exceptionType: type of the outermost exception
  isInLogBody: whether the exception is in the body of its log records, not in their attributes
  stackTrace: only if the group was requested by `id`
  sampledOutSpans: the dropped spans that were sampled out, by component
  unstoredItems: by signal
  exposed: "`true` if the port is reachable from other hosts"
  RunningSpan.summary: statement, URL, model or topic
  RunningSpan.location: the line of the latest stack sample
  Log.message: the body with its values filled in, if it is a template
  bytesValue: Base64
  Outline.startTimeUnixNano: start of the earliest span
  Outline.spanIds: 16 hex digits per span, ordered by start like the other columns
  Outline.parent: index of the parent, -1 for a root, or the ID of a missing parent
  Outline.service: index into `services`
  Outline.name: index into `names`
  Outline.start: ns since the earliest span, without skew adjustment
  Outline.duration: in ns
  plainNames: "`service.name` of each service that is shown with its namespace"
  storedIds: original span IDs where they differ, by span index
  clockOffset: clock skew adjustment in ns, by span index
  states: by span index; an `ended` span has not been exported yet
  unfinishedNs: minimum duration of each span that was sent without an end time, by span index
  summaries: statement, URL, model or topic, by span ID
  templates: by span ID; equal for calls that differ only in their arguments and have the same error, if any
  hasQueueSpans: "`true` if the trace sends or consumes a message"
  TracedMessages.endToEndNs: from the first send to the end of the last consumer; null without a delivery
  TracedMessages.truncated: "`true` if a limit was reached, so messages and deliveries may be missing"
  TracedMessage.waitNs: from the end of the send, or the due time, to the first delivery
  TracedMessage.deliveries: includes those of the retries that a consumer has sent
  TracedMessage.endToEndNs: includes the messages that its consumers have sent
  DeliveryGroup.outcome: "`failed` as in Queues; `unfinished` if the span has not ended"
  DeliveryGroup.attempts: the deliveries that have this service, name, outcome and error
  DeliveryAttempt.afterNs: since the start of the send
  OutlineSummaries.events: offsets in ns from the span's start and names, by span ID
  duplicates: the sibling that records the same call, by span ID
  summariesOmitted: "`true` if the trace is too large for the fields that are derived from attributes"
  SkewedClock.host: host name, or else service name
  SkewedClock.offset: adjustment in ns
  Title.name: the method and the route, or else the name of the root span
  Title.service: the service that has this route; empty for that of the root span
  Title.status: HTTP or gRPC status; may be empty
  Title.failed: "`true` if the request failed, as opposed to only spans within it"
  PathColumns.span: index into `spanIds`, which has 16 hex digits per span
  PathColumns.start: ns since `startTimeUnixNano`
  PathColumns.duration: in ns
  Exchange.input: messages, each a role and parts; a part is a label (empty for plain text) and a text
  repeated: number of inputs that are the history of an earlier call
  SpanProfile.position: innermost first; empty once the span has ended
  MetricChart.kind: absent, like the other optional fields, if the metric has no data
  MetricChart.statistic: the default statistic
  TaskSummary.label: name of a job's input
  TaskSummary.durationNano: null while the task is running
  TaskSummary.elapsedNano: set instead of the duration if the task has heartbeats
  TaskSummary.price: null without a signed receipt
  TaskSummary.progress: the current phase, or the one in which the task stopped
  TaskProgress.elapsedNano: time in this phase
  samplingWeight: the number of tasks that it stands for, if it was sampled
  sharesTrace: "`true` if the trace has other tasks"
  isPhase: "`true` for an execution phase on the executor"
  Stage.executor: set for a remote execution, whose phases follow it
  TaskProgress.reason: why a queued task has no executor
  Job.waiting: why tasks are queued, and which executors are compiling
  Stage.state: null once the span is exported
  receivers: only for gossip messages
  Figure.why: empty if confirmed
  JobSummary.durationNano: total of all runs
  JobSummary.completed: in the list, this and the other totals are null until the job ends
  JobSummary.cost: the sum of `paidCost` and `unpaidCost`
  paidCost: the part of `cost` that executors have countersigned
  Job.moved: number of inputs that the node reassigned to another executor
  Job.results: number of outputs whose tasks are in the trace
  Job.checkedResults: number of those that a spot check confirmed
  isOverBudget: "`true` if it used up the fuel that its share of the budget pays for"
  TaskMove.reason: the error type of the execution that was replaced
  Task.priceParts: null for a free task, or if the requester did not record them
  PriceParts.fuel: null if only the base price is charged
  aboveCap: the part of the sum that exceeds `max_total`, and is not charged
  FuelCharge.isLimit: "`true` if the fuel limit is billed"
  PeerConnection.silentSinceUnixNano: the last report of a connection that is neither open nor known to be closed
  Network.silentSinceUnixNano: the last sign of life of each peer that is no longer heard from
  NetworkPayments.partial: "`true` if payments or their payees are missing"
  Job.summary: where the time went
  extentNano: from the start of the first run to the end of the last
  failures: one example of each cause, most frequent first
  failureGroup: index into the job's `failures`
  checks: the latest successful health check by each peer
  HealthCheck.clockOffsetNano: the remote clock minus that of the checking peer
  reached: number of peers that received the message
  GossipMessage.sampling: "`sampled` if it is one of a sample of messages; `partial` if it was kept for a failure, so that successful deliveries are missing"
  afterNano: time since the author signed the message
  GossipArrival.clockErrorNano: null if the clock skew is unknown
  arrivals: in order of arrival

# A route is a summary, or a mapping with `summary` and optional `query`, `body`, `returns` (type names,
# separated by "or"; required under /api/zs) and `media` (if the response is not JSON).
sections:
  Native API:
    /api/zs/about:
      returns: About
      summary: The stack's status. `problem` explains why spans cannot be stored.
    /api/zs/ledger:
      returns: LedgerCounts
      summary: Counts of spans by outcome.
    /api/zs/dropped-spans:
      returns: DroppedSpans
      summary: Recently dropped spans.
    /api/zs/import:
      returns: Imported
      summary: Stores a trace file of up to 64 MiB after decompression. The response lists up to 100 `traceIds`.
      body: [application/octet-stream]
    /api/zs/delete/preview/traces:
      summary: The ids of up to 100,000 traces that match the TraceQL `query` in the body, in all time or within `start`, `end` and `since`. `remaining` describes the copies that a deletion leaves. Deletes nothing.
      body: [application/json]
      returns: DeletionPreview
    /api/zs/delete/preview/logs:
      summary: The keys of up to 100,000 log records that match `words`, `exclude`, `service`, `logger`, `severity`, `attributes`, `traceId`, `start`, `end` and `since` in the body. Words also match attributes. `remaining` describes the copies and mentions that a deletion leaves. Deletes nothing.
      body: [application/json]
      returns: DeletionPreview
    /api/zs/delete:
      summary: Permanently deletes the `traces` or `logs` in the body, given as the keys of a preview. If `history` is true, also deletes the text of incidents whose spans have expired. `logFilters`, the body of the preview, rejects matching records that arrive late. Waits up to 10 s for completion.
      body: [application/json]
      returns: DeletionStatus
    /api/zs/delete/{deletion_id}:
      summary: The state of a deletion of the last 24 hours. Waits up to 10 s for completion.
      returns: DeletionStatus
    /api/zs/spans:
      returns: Spans
      summary: Matching spans as OTLP JSON, paginated. With `query.namespaces=true`, `services` has the service of each span.
      query: start end since query.serviceName query.operationName query.attributes query.traceql query.durationMin query.durationMax query.startTimeMin query.startTimeMax query.overlap query.searchDepth query.order query.pageToken query.namespaces
    /api/zs/running:
      summary: Running spans, longest first, or abandoned spans, latest first, with the number of matches in each state.
      query: state service environment traceId minDuration limit
      returns: RunningList
    /api/zs/traces/{trace_id}/outline:
      returns: Outline
      summary: The spans of a trace without attributes, as one array per field. `selfNs` has the self times that are less than the `duration`, by index. `unshared` lists the missing parents that a peer does not share, and `unmarkedFailures` the spans that have [failed](requests.md#outcomes) without an error status.
    /api/zs/traces/{trace_id}/conversation:
      returns: Conversation
      summary: The GenAI `calls` of a trace, or of its span `spanId`, with the `input` and `output` messages from attributes, events and log records. It is `truncated` beyond 10,000 log records.
    /api/zs/traces/{trace_id}/messages:
      returns: TracedMessages
      summary: The [messages](../investigate/traces.md#follow-a-message) that a trace sends or consumes, and the others of their chains, by the time of sending.
    /api/zs/traces/{trace_id}/spans/{span_id}:
      returns: Spans
      summary: The spans with this ID as OTLP JSON.
    /api/zs/traces/{trace_id}/spans/{span_id}/profile:
      returns: SpanProfile
      summary: The stack samples of a span, with its hottest `lines`. 404 if it has none.
    /api/zs/traces/{trace_id}/error-origin:
      summary: The `origin` of a trace's error, or null.
      returns: Diagnosis
    /api/zs/traces/{trace_id}/findings:
      summary: The `findings` of a trace. A trace of more than 20,000 spans is not `analysed`, unless it is a job; that then has only its `jobSummary`.
      returns: TraceFindings
    /api/zs/incidents:
      summary: The `incidents` that overlap the range, ongoing ones first, and its `deployments`. An empty list means that there are none only if `state` is `current`. `notice` explains any other state, or names a blind spot. [Incidents](../internals/incidents.md#response) describes the fields.
      query: start end since service environment affected maxAge wait
      returns: Incidents
    /api/zs/evaluation:
      summary: The age of the stored incidents and error groups, which is 0 if they are `current`. During a backlog, `progress` is the evaluated share of the spans. `storedBytes` is the size of `incidents.db`.
      returns: EvaluationState
    /api/zs/incidents/{incident_id}:
      summary: One incident, whatever its time. Its `status` is `withdrawn` if later telemetry no longer shows it. 404 if it has expired or its spans were deleted.
      query: traces affected wait
      returns: Incident
    /api/zs/incidents/{incident_id}/affected/{group}:
      summary: The next 100 of an incident's affected `users` or `tenants`, by their requests. 404 if no span identifies any.
      query: offset@affected
      returns: AffectedGroup
    /api/zs/incidents/{incident_id}/affected/{group}/csv:
      summary: All of them, with an apostrophe before any id that a spreadsheet would evaluate.
      media: text/csv
    /api/zs/incidents/{incident_id}/changes:
      summary: The `logs` and OTLP `metrics` of `services` that changed with an incident. `before` and `during` are records per second, or medians. `values` has the steps of the incident's `series`.
      query: wait
      returns: ConcurrentChanges
    /api/zs/incidents/{incident_id}/transitions:
      summary: The stored `transitions` of an incident, oldest first, and the other ids that lead to it.
      query: wait
      returns: Transitions
    /api/zs/triage/incidents/{incident_id}/acknowledge:
      summary: Sets the `acknowledgement` of an open incident to the requesting user or token. 400 if it has ended.
      returns: Incident
    /api/zs/triage/incidents/{incident_id}/unacknowledge:
      summary: Withdraws the `acknowledgement` of an open incident. 400 if it has ended.
      returns: Incident
    /api/zs/triage/incidents/{incident_id}/accept:
      summary: Ends an open incident by accepting its behaviour as normal. This cannot be undone. 400 if it has ended.
      returns: Incident
    /api/zs/findings:
      summary: The `findings` of a sample of traces, ranked by `totalNano`, their estimated total time. With `wait=false`, a busy stack [states what its sample lacks](../investigate/slow-requests.md#limits).
      query: start end since service environment preview incidents maxAge wait
      returns: RankedFindings
    /api/zs/queries:
      summary: The 100 database statements with the most total time, of `queryCount`; see [Queries](../investigate/slow-requests.md#rank-endpoints-and-queries). Unless `complete`, some minutes have not been counted yet.
      query: start end since service environment database words@queries wait
      returns: RankedQueries
    /api/zs/queues:
      summary: The figures of each queue and consumer, oldest backlog first; at most 1,000 of `queueCount`. See [Queues](../investigate/queues.md). Unless `complete`, some minutes have not been counted yet.
      query: start end since service@queues environment words@queues maxAge wait
      returns: Queues
    /api/zs/queues/{queue_id}:
      summary: The figures of one queue and consumer in each step of the range, also for up to 50 of its partitions.
      query: start end since wait
      returns: QueueHistory
    /api/zs/queues/{queue_id}/messages:
      summary: The messages that a figure counts, newest first, and those that are `waiting` oldest first.
      query: start end since figure partition minWait limit@logs offset@messages wait
      returns: QueueMessages
    /api/zs/schedules:
      summary: The jobs that ran at regular intervals in the 35 days before the end of the range.
      query: start end since service environment wait
      returns: ScheduledJobs
    /api/zs/gaps:
      summary: The facts that services do not send, each with a remedy; see [Gaps](frameworks.md#gaps). Only a gap of the kind `exceptions` has `operations`. Unless `complete`, gaps may be missing.
      query: start end since service environment kinds
      returns: Gaps
    /api/zs/errors:
      summary: Failed traces and logged exceptions in `groups` by error origin. Unless `complete`, groups may be missing; `lagging` means that some traces have yet to be analysed.
      query: start end since service environment preview status@errors words@errors sort@errors group@errors maxAge wait
      returns: ErrorGroups
    /api/zs/errors/{group_id}/history:
      summary: The first and the last occurrence and version of an error group in each of its `environments`; none if the group has expired. Unless `complete`, there may be earlier occurrences.
      query: wait
      returns: ErrorGroupHistory
    /api/zs/stack-parts:
      summary: Divides the stack trace in the body's `text`, of up to 200,000 characters, into lines of messages and frames. A frame's `text` has a shortened form of its `path`. Stores nothing.
      body: [application/json]
      returns: StackParts
    /api/zs/triage/errors/{group_id}:
      summary: Sets the status of an error group. An open group must have occurred in the time range.
      query: status! start end since environment
      returns: ErrorGroupState
    /api/zs/traces/{trace_id}/exists:
      returns: TraceExistence
      summary: Whether any trace has this ID or prefix.
    /api/zs/traces/{trace_id}/mentions:
      returns: Mentions
      summary: The spans that contain a text. `spanIds` is the concatenation of their IDs.
      query: text!
    /api/zs/traces/{trace_id}/values:
      returns: AttributeValues
      summary: One attribute of every span. `value` holds an index into `values` for each ID in `spanIds`.
      query: of!
    /api/zs/traces/{trace_id}/critical-path:
      returns: PathSegments or PathColumns
      summary: The critical path of a trace. With `form=columns`, `summary` identifies the operation with the largest share.
      query: form
    /api/zs/links/{trace_id}:
      summary: Incoming and outgoing span links of a trace.
      returns: Links
    /api/zs/operations:
      summary: Rate, error and duration metrics of all spans, by their recorded name, kind and status.
      query: start end since service environment step
      returns: Operations
    /api/zs/endpoints:
      summary: The same metrics of [requests](requests.md), by operation.
      query: start end since service environment step wait
      returns: Operations
    /api/zs/request-conditions:
      summary: TraceQL conditions for [your own queries of requests](requests.md#from-a-figure-to-its-traces).
      returns: RequestConditions
    /api/zs/services:
      summary: Metrics of each service's requests.
      query: start end since service environment step separateHealthChecks maxAge wait
      returns: Services
    /api/zs/service-graph:
      summary: Metrics of services and of the calls between them.
      query: start end since service environment step separateHealthChecks maxAge wait
      returns: ServiceGraph
    /api/zs/durations:
      returns: DurationHistory
      summary: Latency histograms of a service's requests, or of one operation or kind. In each of `points`, `counts[i]` covers `bounds[i]` to `bounds[i + 1]` µs.
      query: service! start end since environment step operation kind separateHealthChecks wait
    /api/zs/compare:
      summary: The `attributes` that distinguish selected spans from a baseline. With a baseline range or a selection by version, also the changes of up to 100 `operations` and their `summary`. For failed spans, `summary` describes their error origins. `causes` ranks the services, dependencies and queues in which the selected requests lose time or fail. A side that has `sampledSpans` was estimated from a sample of that size.
      query: start end since q selection selectionStart selectionEnd baselineStart baselineEnd
      returns: Comparison
    /api/zs/self-time:
      returns: SelfTime
      summary: The `mean` self time in µs of up to 30 `sampledSpans`, drawn from the whole range. For any query but a single span filter, they are spread over the newest 1,000 matches.
      query: start end since q
    /api/zs/logs:
      summary: Matching `logs` as OTLP JSON records; paginated. `bodyMessage` has up to 500 characters of the message in a structured body.
      query: start end since service environment words exclude logger severity attributes traceId spanId order arrivedAfter arrivedUntil limit@logs pageToken
      returns: Logs
    /api/zs/logs/volume:
      returns: LogVolume
      summary: Record `counts` by severity, in steps of `stepNanos` from `startTimeUnixNano`. `traceId` requires a time range here.
      query: start end since service environment words exclude logger severity attributes traceId spanId
    /api/zs/logs/context:
      summary: A `log` record with the records `before` and `after` it from the same process, oldest first; see [Surrounding lines](../investigate/logs.md#surrounding-lines). 404 if it is not stored.
      query: service! id@logs! lines duplicate
      returns: SurroundingLogs
    /api/zs/logs/services:
      returns: LogServices
      summary: The `services` that have logs, also as `namespace/name` where the names of recently traced services collide.
    /api/zs/metrics:
      returns: MetricList
      summary: The OTLP `metrics` with data points in the range, their `services` and `environments`, and the `runtime` charts of `service`.
      query: start end since service environment
    /api/zs/metrics/chart:
      returns: MetricChart
      summary: The `groups` of a metric, each with `values` by statistic in steps of `stepNanos` from `startTimeUnixNano`, and `exemplars`. `lowerBounds` lists the steps in which a percentile exceeds the buckets. With one `groupBy`, `omittedValues` has its values in the omitted groups.
      query: service! name! start end since step@metrics environment groupBy attributes kind@metrics unit
    /api/zs/alerts:
      returns: AlertStatus
      summary: The loaded `rules` with their states and alerts, any reload or webhook `problem`, and `warnings` about empty destinations and notifications that match none.
    /api/zs/alerts/notifications:
      summary: The `notifications` about an incident, one for each destination. `event` is `opened`, `worsened`, `revised` or `closed`, and `state` is `delivered`, `waiting` or `dropped`. If none matched, `destination` is `no recipient`.
      query: incident!
      returns: SentNotifications
    /api/zs/triage/silences:
      summary: The active `silences`, and the `pending` ones if there are any. A deletion empties their `labels` and `comment`; they keep working.
      returns: SilenceList
    /api/zs/triage/silences/add:
      summary: Adds a silence, which mutes notifications. It has a `hint` while it can match no known notification.
      query: labels! duration! start@silence comment
      returns: Silence
    /api/zs/triage/silences/{silence_id}/expire:
      summary: Ends an active or pending silence, and returns the others.
      returns: SilenceList
    /api/zs/triage/alerts/test:
      summary: Sends a test message to each destination; to saved ones only with the notify permission. A delivery that failed has a `problem`.
      returns: TrialDeliveries
    /api/zs/destinations:
      summary: The `destinations` of notifications, without their addresses. `denial` is the reason why this client cannot change them.
      returns: DestinationList
    /api/zs/destinations/test:
      summary: Sends a test message to the `address` in the body. Its `kind` (`slack`, `discord`, `teams`, `ntfy` or `webhook`) is optional for the public services. A delivery that failed has a `problem`.
      body: [application/json]
      returns: TestedDestination
    /api/zs/destinations/add:
      summary: Saves the `address` and `kind` in the body, without a test. It replaces a saved destination with this address and other credentials or another kind. `added` is false if nothing changed. `note` says if the rules file has the address for one environment.
      body: [application/json]
      returns: AddedDestination
    /api/zs/destinations/{destination}/test:
      summary: Sends a test message to a saved destination. The body is ignored.
      body: [application/json]
      returns: TestedDestination
    /api/zs/destinations/{destination}/remove:
      summary: Removes a saved destination, and counts its queued notifications as `dropped`. The body is ignored.
      body: [application/json]
      returns: RemovedDestination
    /api/zs/alerts/check:
      summary: Backtests a rules file against stored spans. Each of `rules` has an `error` or the periods in which it would have `fired`.
      query: since@backtest
      body: [application/yaml]
      returns: CheckedRules
    /api/zs/alerts/history:
      returns: RuleHistory
      summary: The values of a rule over time (`points`) and the periods in which it would have `fired`.
      query: rule! since@backtest
    /api/zs/tasks:
      returns: TaskList
      summary: Recent `tasks` of the peer network, newest first; paginated. With a filter, a page examines up to 500 candidates, so even an empty one may have a `nextPageToken`.
      query: start end since limit@tasks pageToken excludeJobs state@tasks judgement text@tasks
    /api/zs/tasks/{trace_id}:
      returns: Task
      summary: One task, checked against its signed receipts and payments.
      query: task
    /api/zs/tasks/{trace_id}/spans:
      returns: Spans
      summary: The spans of a trace's tasks in OTLP JSON, in pages of whole tasks.
      query: pageToken
    /api/zs/tasks/{trace_id}/verdict:
      returns: TasksVerdict
      summary: The verdict on all finished tasks of a trace, with the `reasons` of one that has the worst.
    /api/zs/jobs:
      returns: JobList
      summary: The `jobs` that ran in the time range, newest first.
      query: start end since
    /api/zs/jobs/{trace_id}:
      returns: Job
      summary: One job.
      query: job
    /api/zs/network:
      returns: Network
      summary: The `peers` and their `connections`.
      query: start end since
    /api/zs/network/payments:
      returns: NetworkPayments
      summary: The countersigned amounts that each of the `peers` has paid and earned in the time range.
      query: start end since
    /api/zs/network/messages:
      returns: GossipMessages
      summary: The latest 100 gossip `messages`.
      query: start end since
    /api/zs/network/messages/{message_id}:
      returns: GossipSpread
      summary: The arrival time of a gossip message at each peer.
      query: start end since
    /api/zs/ui:
      summary: Only on the OTLP/HTTP port. The address of the web UI, where `trace import` looks for stored log records.
      returns: UiAddress
    /api/zs/example/{trace_id}:
      summary: Only on the OTLP/HTTP port. Whether the trace is stored as part of the example.
      returns: ExampleTrace
  Jaeger API:
    /api/services: Service names.
    /api/services/{service}/operations: Operation names of a service.
    /api/operations: Operations of `service`, with their span kinds.
    /api/traces: Trace search, in Jaeger JSON.
    /api/traces/{trace_id}: One trace in Jaeger JSON.
    /api/dependencies: Call counts between services.
    /api/transform:
      summary: Converts OTLP JSON to Jaeger JSON without storing it.
      body: [application/json]
    /api/metrics/latencies: Latency quantiles over time.
    /api/metrics/calls: Call rates over time.
    /api/metrics/errors: Error ratios over time.
    /api/metrics/minstep: The minimum step of these series.
    /api/v3/services: Service names.
    /api/v3/operations: Operations of `service`, with their span kinds.
    /api/v3/traces: Trace search, in OTLP JSON.
    /api/v3/traces/{trace_id}: One trace in OTLP JSON. `running=true` includes its unfinished spans.
    /api/v3/trace-summaries: Trace search that returns one summary per trace. It accepts `query.namespaces`, and `query.titles=true` adds the `title` of the [outline](#get-apizstracestrace_idoutline). `isPartial` marks a trace that was not sampled.
  Tempo API:
    /tempo/ready: {summary: Readiness check., media: text/plain}
    /tempo/api/echo: {summary: Connection test., media: text/plain}
    /tempo/api/status/buildinfo: Build information.
    /tempo/api/traces/{trace_id}: One trace, in JSON or protobuf.
    /tempo/api/v2/traces/{trace_id}: One trace in the v2 envelope, in JSON or protobuf.
    /tempo/api/search: Trace search by TraceQL or tags.
    /tempo/api/search/tags: Attribute names.
    /tempo/api/v2/search/tags: Attribute names by scope.
    /tempo/api/search/tag/{tag}/values: Values of an attribute.
    /tempo/api/v2/search/tag/{tag}/values: Values of an attribute, with their types.
    /tempo/api/metrics/query_range: TraceQL metrics over time. With `estimate=true`, a query without the hint `extrapolate` uses sampling weights, and each series that has any is marked `estimated`.
    /tempo/api/metrics/query: TraceQL metrics as one value per series. It accepts `estimate` too.
  Monitoring:
    /metrics: {summary: Span metrics and the stack's own metrics for Prometheus., media: text/plain}
    /healthz: Like `/readyz`, and a 200 has the `status` `ok` or `degraded`. The UI port also reports the [evaluation of incidents](../operate/deploy.md#monitor-it).
    /readyz: 503 if spans cannot be stored, otherwise 200. With `--read-only`, 200 on the UI port and 503 on OTLP/HTTP.
  OTLP/HTTP:
    /v1/traces:
      summary: Stores spans, and responds once they are stored.
      body: &otlp [application/x-protobuf, application/json]
    /api/v2/spans: {summary: Stores Zipkin v2 spans., body: *otlp}
    /v1/logs: {summary: Stores log records., body: *otlp}
    /v1/metrics: {summary: Stores metrics., body: *otlp}

introductions:
  Native API: |
    Served on the UI port. The web UI and the CLI use these routes.

    Each route lists the fields of its response, or links to a [type](#response-types) that several responses share.
    A field is a string unless it has a type, which applies to all fields on its line. Nested lists are the fields of objects.
  Jaeger API: Served on the UI port. See [Search API](../operate/grafana.md#search-api) for parameters.
  Tempo API: Served on the UI port. See [Tempo API](../operate/grafana.md#tempo-api).
  Monitoring: See [Monitoring](../operate/deploy.md#monitor-it).
  OTLP/HTTP: Served on the OTLP/HTTP port. See [OTLP ingestion](ingestion.md#otlp-ingestion) for limits and backpressure.
