"""OTLP receivers for HTTP and gRPC.

Requests are decoded, passed to the store's writer and acknowledged only after they are
stored. A ledger counts the outcome of every span.
"""

from zerostate.stack.collector.health import WatchedWriter as WatchedWriter
from zerostate.stack.collector.health import health_route as health_route
from zerostate.stack.collector.health import readiness_route as readiness_route
from zerostate.stack.collector.ingest import Ingest as Ingest
from zerostate.stack.collector.ledger import Ledger as Ledger
from zerostate.stack.collector.other_signals import OtherSignals as OtherSignals
from zerostate.stack.collector.otlp_grpc import GrpcReceiver as GrpcReceiver
from zerostate.stack.collector.otlp_http import otlp_http_app as otlp_http_app
