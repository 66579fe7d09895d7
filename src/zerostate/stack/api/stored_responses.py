"""A response that is retained for other requests."""

from http import HTTPStatus
from typing import NamedTuple, Self

from starlette.requests import Request
from starlette.responses import Response

from zerostate.clock import Clock
from zerostate.stack.api.responses import Endpoint
from zerostate.stack.store.capabilities.analysis import TIMEOUT
from zerostate.stack.store.context.omissions import collect_omissions, repeat_omissions
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.units import NS_PER_S


class StoredResponse(NamedTuple):
    """A response, and the state of the stack and the time when its computation began."""

    version: object
    started_ns: int
    body: bytes
    status: int
    headers: dict[str, str]
    omissions: dict[str, str]

    @classmethod
    async def compute(
        cls, endpoint: Endpoint, request: Request, clock: Clock, version: object
    ) -> Self:
        started_ns = clock.wall_ns()
        with collect_omissions() as omissions, repeatable_reads():
            response = await endpoint(request)
        headers = dict(response.headers)
        # The endpoint may itself have returned a stored response.
        started_ns -= int(headers.pop("age", 0)) * NS_PER_S
        body, status = bytes(response.body), response.status_code
        return cls(version, started_ns, body, status, headers, omissions)

    @property
    def has_failed(self) -> bool:
        return self.status != HTTPStatus.OK or TIMEOUT in self.omissions

    def response(self, now_ns: int | None = None) -> Response:
        """Return a copy for the current request. With `now_ns`, it states its age."""
        repeat_omissions(self.omissions)
        response = Response(self.body, self.status, self.headers)
        if now_ns is not None:
            age_s = (now_ns - self.started_ns) // NS_PER_S
            response.headers["Age"] = str(max(0, age_s))
        return response
