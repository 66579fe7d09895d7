# Alerting rules for `zerostate up --alerts alerts.yaml`; docs/investigate/alerts.md explains them.

# A webhook that receives Alertmanager's format. Without a destination, alerts are only logged.
# webhook: http://127.0.0.1:9000/alerts

groups:
  - name: services
    rules:
      - alert: ManyErrors
        expr: >
          ({ status = error } | rate() by (resource.service.name))
          / ({ } | rate() by (resource.service.name)) > 0.1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the spans of {{ $labels.resource.service.name }} fail"

      - alert: SlowRequests
        expr: >
          { kind = server }
          | quantile_over_time(duration, .95) by (resource.service.name, name) > 2s
        range: 10m
        for: 5m
        annotations:
          summary: "{{ $labels.name }} of {{ $labels.resource.service.name }} takes {{ $value | humanizeDuration }}"

      - alert: NoSpans
        expr: "{ } | count_over_time() < 1"
        for: 10m
        annotations:
          summary: No program sends spans

  - name: peers
    rules:
      - alert: ReceiptNotVerified
        expr: >
          { name = "payment.verify" && span.receipt.verified = false }
          | count_over_time() by (resource.service.name) > 0
        annotations:
          summary: "{{ $labels.resource.service.name }} got {{ $value }} receipts that fail verification"

      - alert: PaymentNotVerified
        expr: >
          { name = "payment.verify" && span.payment.verified = false }
          | count_over_time() by (resource.service.name) > 0
        annotations:
          summary: "{{ $labels.resource.service.name }} got {{ $value }} payments that fail verification"
