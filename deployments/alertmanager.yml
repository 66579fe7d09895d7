# Alerts appear in the Alertmanager UI. For notifications, configure a receiver here.
route:
  receiver: discard
receivers:
  - name: discard
