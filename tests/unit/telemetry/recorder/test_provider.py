import subprocess
import sys

from opentelemetry.trace import NoOpTracerProvider, get_tracer

from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.recorder.provider import MAX_TRACERS
from zerostate.telemetry.recorder.span import BACKEND
from zerostate.telemetry.sampling import AlwaysOn


def test_backend_name():
    assert BACKEND == "python"


def test_tracers_are_cached_by_scope(recording):
    provider = recording.provider

    assert provider.get_tracer("a") is provider.get_tracer("a", None, None, {})
    assert provider.get_tracer("a") is not provider.get_tracer("a", "1")
    assert provider.get_tracer("a", attributes={"k": 1}) is not provider.get_tracer(
        "a", attributes={"k": True}
    )
    assert provider.get_tracer("a", None, "url") is not provider.get_tracer("a")


def test_empty_scope_name_warns_once(recording, caplog):
    recording.provider.get_tracer("")
    recording.provider.get_tracer(None)

    assert len(caplog.records) == 1


def test_api_get_tracer_accepts_provider(recording):
    span = get_tracer("a", tracer_provider=recording.provider).start_span("n")

    assert isinstance(span, RecordedSpan)
    assert not isinstance(recording.provider, NoOpTracerProvider)


def test_scopes_beyond_cache_size_work(recording):
    for number in range(MAX_TRACERS + 2):
        tracer = recording.provider.get_tracer(f"scope {number}")
    tracer.start_span("n").end()

    assert recording.only.instrumentation_scope.name == f"scope {MAX_TRACERS + 1}"


class Sink:
    def __init__(self):
        self.calls = []

    def put(self, span):
        self.calls.append("put")

    def force_flush(self, timeout_s):
        self.calls.append(("flush", round(timeout_s)))
        return False

    def shutdown(self, timeout_s):
        self.calls.append(("shutdown", timeout_s))
        return True


def provider_with(sink):
    return RecorderProvider(
        resource={},
        sampler=AlwaysOn(),
        sink=sink,
        ledger=SpanLedger(),
        limits=SpanLimits(),
    )


def test_flush_and_shutdown_pass_timeouts_to_sink():
    sink = Sink()
    provider = provider_with(sink)

    assert provider.force_flush(4000) is False
    assert provider.shutdown(3.0) is True
    assert sink.calls == [("flush", 4), ("shutdown", 3.0)]


def test_provider_works_without_sink():
    provider = provider_with(None)
    with provider.get_tracer("a").start_as_current_span("n") as span:
        pass

    assert not span.is_recording()
    assert provider.force_flush()
    assert provider.shutdown()


def test_recording_and_encoding_do_not_import_sdk():
    # Stub the parent packages, whose __init__ modules import more.
    code = """
import importlib.util, sys, types
root = importlib.util.find_spec("zerostate").submodule_search_locations[0]
for name, path in (("zerostate", root), ("zerostate.telemetry", root + "/telemetry")):
    sys.modules[name] = types.ModuleType(name)
    sys.modules[name].__path__ = [path]
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import AlwaysOn, ParentBased
spans = []
class Sink:
    put = staticmethod(spans.append)
provider = RecorderProvider(resource={"a": 1}, sampler=ParentBased(AlwaysOn()),
    sink=Sink(), ledger=SpanLedger(), limits=SpanLimits.from_environ())
with provider.get_tracer("x").start_as_current_span("n", attributes={"k": [1]}) as span:
    span.add_event("e")
    span.record_exception(ValueError("x"))
assert SpanEncoder({"a": 1}).encode(spans).payload
heavy = ("opentelemetry.sdk", "opentelemetry.proto", "google.protobuf", "requests")
print([m for m in sys.modules if m.startswith(heavy)])
"""
    done = subprocess.run(
        [sys.executable, "-c", code], check=True, capture_output=True, text=True
    )

    assert done.stdout.strip() == "[]"
