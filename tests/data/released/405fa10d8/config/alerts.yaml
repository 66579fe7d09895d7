webhook: http://127.0.0.1:47679/alerts
groups:
  - name: shop
    interval: 1s
    query_offset: 0s
    rules:
      - alert: DeliveryFailed
        expr: '{ name = "deliver" } | count_over_time() > 0'
        range: 1h
        labels: {severity: page}
