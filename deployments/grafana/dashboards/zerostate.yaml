# Provisions the dashboards in this directory.
apiVersion: 1

providers:
  - name: zerostate
    folder: ZeroState
    type: file
    options:
      # Grafana expands the variable, which its container image also sets.
      path: $GF_PATHS_PROVISIONING/dashboards
