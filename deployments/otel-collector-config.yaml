# The OpenTelemetry Collector exports traces to Jaeger and logs to Loki, and exposes span
# metrics to Prometheus.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 0.0.0.0:4317
      http:
        endpoint: 0.0.0.0:4318

processors:
  # Must be first in the pipeline. It rejects requests with a retryable error before the
  # container reaches its 512 MiB limit.
  memory_limiter:
    check_interval: 1s
    limit_mib: 400
    spike_limit_mib: 100

exporters:
  otlp_grpc:
    endpoint: jaeger:4317
    tls:
      insecure: true # private Compose network
    retry_on_failure:
      enabled: true
      max_elapsed_time: 300s
    # Batch in the exporter: the batch processor hides export errors from clients, and the
    # Collector project is phasing it out.
    sending_queue:
      enabled: true
      sizer: items
      queue_size: 100000 # spans buffered while Jaeger is unavailable
      batch:
        flush_timeout: 200ms
        min_size: 1024
        max_size: 8192

  otlp_http:
    endpoint: http://loki:3100/otlp
  prometheus:
    endpoint: 0.0.0.0:8889
    enable_open_metrics: true # with exemplars

connectors:
  span_metrics:
    # A peer's resource varies with its clock correction. Without this, each variant has its
    # own counters, which overwrite each other in Prometheus.
    resource_metrics_key_attributes: [service.namespace, service.name, service.instance.id]
    exemplars:
      enabled: true
  service_graph:

extensions:
  health_check:
    endpoint: 0.0.0.0:13133

service:
  extensions: [health_check]
  telemetry:
    metrics:
      readers:
        - pull: { exporter: { prometheus: { host: 0.0.0.0, port: 8888 } } }
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter]
      exporters: [otlp_grpc, span_metrics, service_graph]
    metrics:
      receivers: [span_metrics, service_graph]
      exporters: [prometheus]
    logs:
      receivers: [otlp]
      processors: [memory_limiter]
      exporters: [otlp_http]
