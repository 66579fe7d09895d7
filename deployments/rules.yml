groups:
  - name: tracing
    rules:
      - alert: SpansAreLost
        # rate() drops the metric name, so each counter needs its own selector and a label that
        # keeps it distinct. The suffix _total depends on the Collector's version.
        expr: >-
          sum by (exporter) (
            label_replace(rate(otelcol_exporter_send_failed_spans[5m])
              or rate(otelcol_exporter_send_failed_spans_total[5m]), "stage", "send", "", "")
            or label_replace(rate(otelcol_exporter_enqueue_failed_spans[5m])
              or rate(otelcol_exporter_enqueue_failed_spans_total[5m]), "stage", "enqueue", "", "")
          ) > 0
        for: 5m
        annotations:
          summary: "{{ $labels.exporter }} loses {{ $value | humanize }} spans per second"
      - alert: CollectorIsAway
        expr: up{job=~"otel-collector|zerostate"} == 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} is down"
      - alert: ServiceFails
        expr: >-
          sum by (service_name) (rate(traces_span_metrics_calls_total{span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_ERROR"}[5m]))
          / sum by (service_name) (rate(traces_span_metrics_calls_total{span_kind="SPAN_KIND_SERVER"}[5m])) > 0.05
        for: 5m
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.service_name }} fail"
      - alert: StoreIsDamaged
        expr: zerostate_store_damaged_files > 0
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged or missing files of {{ $labels.signal }}"
          description: Query results are partial. Restore the files, or stop the stack and run `zerostate repair`.
      - alert: NotificationsAreNotDelivered
        expr: zerostate_notifications_failing == 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} cannot deliver notifications to {{ $labels.destination }}"
          description: They remain queued. `zerostate alerts list` shows the cause.
      - alert: NotificationsAreLost
        expr: >-
          increase(zerostate_notifications_dropped_total[15m]) > 0
          or increase(zerostate_notifications_overflow_total[15m]) > 0
        annotations:
          summary: "{{ $labels.instance }} has dropped notifications"
      - alert: IncidentsAreNotEvaluated
        expr: time() - zerostate_incident_evaluator_last_success_timestamp_seconds > 300
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has not evaluated incidents for {{ $value | humanizeDuration }}"
      - alert: PeriodicTaskIsStalled
        expr: time() - zerostate_periodic_task_last_success_timestamp_seconds > 900
        for: 5m
        annotations:
          summary: "{{ $labels.task }} of {{ $labels.instance }} has not succeeded for {{ $value | humanizeDuration }}"
