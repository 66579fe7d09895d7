# Attributes set by the telemetry library, and its self-metrics, which follow the
# OpenTelemetry semantic conventions 1.44 ("SDK metrics").
file_format: definition/2

attributes:
  - key: duration.ms
    type: double
    brief: The duration passed to `record_success`, in milliseconds.
    stability: development
    examples: [12.5]
    annotations: {sensitivity: public, constant: DURATION_MS}
  - key: size.bytes
    type: int
    brief: The size of the processed data, in bytes.
    stability: development
    examples: [1024]
    annotations: {sensitivity: public, constant: SIZE_BYTES}
  - key: count
    type: int
    brief: The number of processed items.
    stability: development
    examples: [3]
    annotations: {sensitivity: public, constant: COUNT}

  - key: zerostate.truncated
    type: string[]
    brief: The truncated fields, as attribute keys, `name` or `status.message`.
    stability: development
    examples: [[gen_ai.prompt]]
    annotations: {sensitivity: public, constant: TRUNCATED}

attribute_groups:
  - id: zerostate.truncation
    visibility: public
    brief: Attributes of a span, event or link that was truncated.
    stability: development
    attributes:
      - {ref: zerostate.truncated, requirement_level: {conditionally_required: A value was truncated.}}
  - id: zerostate.process
    visibility: public
    brief: Resource attributes of every traced process.
    stability: development
    attributes:
      - ref: host.name
        brief: The host name.
        requirement_level: recommended
        examples: [worker-7]
        annotations: {sensitivity: private, type: string}
      - ref: process.pid
        brief: The process id.
        requirement_level: recommended
        examples: [4711]
        annotations: {sensitivity: private, type: int}
      - {ref: service.instance.id, requirement_level: recommended}
  - id: zerostate.marks
    visibility: public
    brief: Attributes that `record_success`, `record_size` and `record_count` set on application spans.
    stability: development
    attributes:
      - {ref: duration.ms, requirement_level: opt_in}
      - {ref: size.bytes, requirement_level: opt_in}
      - {ref: count, requirement_level: opt_in}
  - id: zerostate.sampled
    visibility: internal
    attributes:
      - ref: otel.span.sampling_result
        brief: The sampling decision.
        requirement_level: required
        examples: [DROP, RECORD_AND_SAMPLE]
        annotations: {sensitivity: public, type: string}
  - id: zerostate.component
    visibility: internal
    attributes:
      - ref: otel.component.name
        brief: The name of the component instance.
        requirement_level: required
        examples: [batching_span_processor/0]
        annotations: {sensitivity: public, type: string}
      - ref: otel.component.type
        brief: The component type.
        requirement_level: required
        examples: [batching_span_processor]
        annotations: {sensitivity: public, type: string}
  - id: zerostate.server
    visibility: internal
    attributes:
      - ref: server.address
        brief: The host of the export destination.
        requirement_level: {conditionally_required: Spans are exported to a server.}
        examples: ["127.0.0.1"]
        annotations: {sensitivity: private, type: string}
      - ref: server.port
        brief: The port of the export destination.
        requirement_level: {conditionally_required: Spans are exported to a server.}
        examples: [4318]
        annotations: {sensitivity: private, type: int}
  - id: zerostate.failure
    visibility: internal
    attributes:
      - ref: error.type
        brief: The reason why spans were dropped or an export failed.
        requirement_level: {conditionally_required: Spans were dropped or an export failed.}
        examples: [queue_full, rejected]

metric_refinements:
  - id: zerostate.otel.sdk.span.started
    ref: otel.sdk.span.started
    brief: Spans started.
    annotations: {instrument: counter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.sampled
  - id: zerostate.otel.sdk.span.live
    ref: otel.sdk.span.live
    brief: Recorded spans that have not ended.
    annotations: {instrument: updowncounter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.sampled
  - id: zerostate.otel.sdk.processor.span.queue.size
    ref: otel.sdk.processor.span.queue.size
    brief: Ended spans in the export queue.
    annotations: {instrument: updowncounter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.component
  - id: zerostate.otel.sdk.processor.span.queue.capacity
    ref: otel.sdk.processor.span.queue.capacity
    brief: The capacity of the export queue.
    annotations: {instrument: updowncounter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.component
  - id: zerostate.otel.sdk.processor.span.processed
    ref: otel.sdk.processor.span.processed
    brief: Ended spans passed to the exporter or dropped before export.
    annotations: {instrument: counter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.component
      - ref_group: zerostate.failure
  - id: zerostate.otel.sdk.exporter.span.exported
    ref: otel.sdk.exporter.span.exported
    brief: Spans whose export has finished, successfully or not.
    annotations: {instrument: counter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.component
      - ref_group: zerostate.server
      - ref_group: zerostate.failure
  - id: zerostate.otel.sdk.exporter.span.inflight
    ref: otel.sdk.exporter.span.inflight
    brief: Spans whose export is in flight.
    annotations: {instrument: updowncounter, unit: "{span}"}
    attributes:
      - ref_group: zerostate.component
      - ref_group: zerostate.server
  - id: zerostate.otel.sdk.exporter.operation.duration
    ref: otel.sdk.exporter.operation.duration
    brief: Duration of one export.
    annotations: {instrument: histogram, unit: s}
    attributes:
      - ref_group: zerostate.component
      - ref_group: zerostate.server
      - ref_group: zerostate.failure

spans:
  - type: telemetry.doctor
    name: {note: telemetry.doctor}
    kind: internal
    brief: The test span that `zerostate doctor` sends and then queries
    stability: development
    annotations: {constant: TELEMETRY_DOCTOR}
    attributes:
      - ref_group: zerostate.outcome
