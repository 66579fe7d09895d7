"""The span that a node holds open for a job."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final, final

from zerostate.errors import ZeroStateError
from zerostate.jobs.control import ControlClient
from zerostate.jobs.reports import Response, object_field

REQUEST_TIMEOUT_S: Final = 120.0
"""Timeout of a control request, which may wait behind large writes to the node's disk."""

MAX_JOB_S: Final = 365 * 86_400.0
"""Timeout of the request that holds a job's span open, or waits for a task."""


@final
class JobSpan:
    """A ``job.run`` span on the node, with the job's counts of finished inputs.

    It starts on first use, and again after a restart.

    Args:
        params: Parameters of ``job_run``.
        on_start: Called with the data of each ``job.started`` stage.
    """

    def __init__(
        self,
        node: ControlClient,
        params: Response,
        on_start: Callable[[Response], None] = lambda _started: None,
    ) -> None:
        self._node: Final = node
        self._params: Final = dict(params)
        self._on_start: Final = on_start
        self._lock: Final = asyncio.Lock()
        self._request: asyncio.Task[Response] | None = None
        self._headers: Response | None = None
        self._update: asyncio.Task[None] | None = None
        self.completed = self.failed = 0

    async def headers(self) -> Response:
        """Return the trace context for the job's tasks."""
        async with self._lock:
            if self._request is None or self._request.done():
                await self._start()
            return self._headers or {}

    async def _start(self) -> None:
        started: asyncio.Future[Response] = asyncio.Future()
        call = self._node.call(
            "job_run",
            dict(self._params),
            timeout_s=MAX_JOB_S,
            on_progress=lambda _stage, _text, data: started.set_result(data),
        )
        request = asyncio.create_task(call)
        # A lost connection is handled by the next call of `headers`.
        request.add_done_callback(lambda _: request.cancelled() or request.exception())
        try:
            await asyncio.wait([started, request], return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            request.cancel()
            raise
        if not started.done():
            await request
        headers = object_field(started.result(), "trace_headers")
        if self._headers is None:
            self._params["trace_headers"] = headers
        self._request, self._headers = request, headers
        self._on_start(started.result())

    def count_completion(self) -> None:
        """Count an input that has an output, from this run or an earlier one."""
        self.completed += 1

    def count_failure(self) -> None:
        """Report an input that will not be retried, in the background."""
        self.failed += 1
        self._params["failed"] = self.failed
        if self._update is None or self._update.done():
            self._update = asyncio.create_task(self._send_failures())

    async def _send_failures(self) -> None:
        sent = 0
        with suppress(ZeroStateError):
            while sent < self.failed:
                sent = self.failed
                params = {"job_id": self._params["job_id"], "failed": sent}
                await self._node.call("job_update", params, timeout_s=REQUEST_TIMEOUT_S)

    async def end(
        self,
        cost: int,
        error_code: str = "",
        suspects: Collection[str] = (),
        *,
        inputs: int | None = None,
    ) -> None:
        """End the span, if it is open, as failed if `error_code` is set. Errors are ignored.

        `suspects` has the executor of each suspect output. `inputs` is their total number,
        if it was unknown when the span started.
        """
        if self._update is not None:
            await self._update
        if self._request is None:
            return
        with suppress(ZeroStateError):
            await (
                self.headers()
            )  # a node that has restarted needs a span for the totals
            params = {
                "job_id": self._params["job_id"],
                "error": error_code,
                "completed": self.completed,
                "failed": self.failed,
                "cost": cost,
            }
            if inputs is not None:
                params["inputs"] = inputs
            if suspects:
                params["suspect_outputs"] = len(suspects)
                params["suspects"] = " ".join(sorted(set(suspects)))
            await self._node.call("job_end", params, timeout_s=REQUEST_TIMEOUT_S)
            await self._request
        self._request.cancel()
