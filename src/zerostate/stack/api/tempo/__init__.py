"""Tempo-compatible HTTP API under ``/tempo``.

Serves TraceQL queries in the JSON and protobuf formats that Grafana's Tempo data source
and Traces Drilldown expect.
"""

from zerostate.stack.api.tempo.routes import tempo_routes as tempo_routes
