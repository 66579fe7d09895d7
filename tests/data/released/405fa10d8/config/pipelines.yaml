receivers:
  otlp:
processors:
  tail_sampling:
    decision_wait: ${env:DECISION_WAIT}
    policies:
      - {name: all, type: always_sample}
exporters:
  zerostate:
  otlp_http/queued:
    endpoint: ${env:QUEUED_URL}
    retry_on_failure: {max_elapsed_time: 0}
  otlp_http/sampled:
    endpoint: ${env:SAMPLED_URL}
service:
  pipelines:
    traces: {receivers: [otlp], exporters: [zerostate, otlp_http/queued]}
    traces/sampled:
      receivers: [otlp]
      processors: [tail_sampling]
      exporters: [otlp_http/sampled]
    logs: {receivers: [otlp], exporters: [zerostate]}
    metrics: {receivers: [otlp], exporters: [zerostate]}
