"""Spans like those that the peers of the task network record."""

from kit.stack.recording import Recording
from zerostate.stack.otlp import Link, SpanKind


def peer_id(name):
    return f"12D3KooW{name:0>12}"


class Network(Recording):
    """The spans that the requester alice exports, with those that executors return to it."""

    def __init__(self, *, is_nested=False):
        """`is_nested` selects the shape of releases up to 0.6.0."""
        super().__init__(scope="zerostate.node")
        self.recorded = []
        self._is_nested = is_nested

    def span(self, name, at_s, time_s, *, by="alice", to=None, failure=None, **fields):
        resource = {"peer.id": peer_id(by), "service.instance.id": peer_id(by)}
        if fields.pop("is_returned", by != "alice"):
            resource["zerostate.reported.by"] = peer_id(by)
        facts = dict(fields.pop("facts", ())) | ({"peer.id": peer_id(to)} if to else {})
        if failure:
            facts["error.type"], fields["error"] = failure
        fields.setdefault("kind", SpanKind.INTERNAL)
        service = fields.pop("service", by)
        new = self.add(
            f"{service} {name}", at_s, time_s, resource=resource, facts=facts, **fields
        )
        self.recorded.append(new)
        return new

    def task(self, executor, at_s, *, call_s=0.02, run_s=0.01, fuel=10**6, **fields):
        """Record a task. `failure` is that of its result, and `relay` forwards its calls.

        Without `fuel`, the execution is cancelled. With `top`, it is a further one of that task.
        """
        failure, relay = fields.get("failure"), fields.get("relay")
        top = fields.get("top") or self.span(
            "task.run", at_s, call_s + run_s + 0.1, failure=failure
        )
        request = self.span(
            "p2p.message.task_request",
            at_s,
            call_s,
            to=executor,
            parent=top,
            kind=SpanKind.CLIENT,
            facts={"relay.peer.id": peer_id(relay)} if relay else {},
        )
        result = {"to": executor, "parent": top, "failure": failure}
        self.span("task.result", at_s + call_s, run_s, **result)
        own = {"by": executor, "service": fields.get("name", executor)}
        position = {"parent": top, "links": [Link(request.trace_id, request.span_id)]}
        if self._is_nested:
            position = {"parent": request}
        run = self.span(
            "execution.task", at_s, run_s, failure=failure, **position, **own
        )
        for name, facts in (
            ("manifest.validate", {"manifest.name": "render"}),
            ("wasm.execute", {}),
            ("resources.measure", {"wasm.fuel.used": fuel}),
        ):
            if None not in facts.values():
                self.span(
                    f"execution.{name}", at_s, run_s, parent=run, facts=facts, **own
                )
        return run

    def check(self, peer, times_s, failure=None, **fields):
        for at_s in times_s:
            self.span(
                "task.executor.check", at_s, 0.005, to=peer, failure=failure, **fields
            )
