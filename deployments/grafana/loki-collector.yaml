# Configuration for an OpenTelemetry Collector (contrib) on each application host. It ships the
# JSON logs written by peers and `configure_logs` to Loki, with their trace IDs.
# LOG_FILES is a glob such as /var/log/services/*.log
receivers:
  file_log:
    include: ["${env:LOG_FILES}"]
    operators:
      - type: json_parser
        timestamp:
          parse_from: attributes.timestamp
          layout: "%Y-%m-%dT%H:%M:%S.%fZ"
          location: UTC
        severity:
          parse_from: attributes.level
          mapping: { warn: warning, fatal: critical }
        trace:
          trace_id: { parse_from: attributes.trace_id }
          span_id: { parse_from: attributes.span_id }
      - type: move
        from: attributes.message
        to: body
      - type: move
        from: attributes.service
        to: resource["service.name"]
      # Remove attributes that duplicate the parsed fields.
      - type: remove
        field: attributes.timestamp
      - type: remove
        field: attributes.level
      - type: remove
        if: attributes.trace_id != nil
        field: attributes.trace_id
      - type: remove
        if: attributes.span_id != nil
        field: attributes.span_id

exporters:
  otlp_http:
    endpoint: http://127.0.0.1:3100/otlp

service:
  pipelines:
    logs:
      receivers: [file_log]
      exporters: [otlp_http]
