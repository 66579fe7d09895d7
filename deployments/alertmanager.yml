# Alerts appear in the Alertmanager UI. For notifications, configure a receiver here.
route:
  receiver: nobody
receivers:
  - name: nobody
