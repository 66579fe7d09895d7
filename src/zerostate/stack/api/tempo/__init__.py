"""Where traces are asked for in TraceQL.

Receives the HTTP requests of Grafana's data source for Tempo and of its trace drilldown,
under ``/tempo``; asks the store's reader; hands on JSON and protobuf in the shapes that
these know.
"""

from zerostate.stack.api.tempo.routes import tempo_routes as tempo_routes
