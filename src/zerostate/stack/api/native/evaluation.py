"""The age and the progress of the stored results."""

from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.stack.api.responses import json_response
from zerostate.stack.error_groups.history import ErrorHistory
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.stack.derived.schemas import EvaluationState


def evaluation_route(evaluator: Evaluator, errors: ErrorHistory) -> Route:
    async def state(_request: Request) -> Response:
        health, version = evaluator.health, evaluator.data.feed.version
        is_current = not evaluator.data.is_scheduled or (
            version is not None
            and version == evaluator.version
            and errors.covered_sequence >= evaluator.covered_sequence
            and not errors.backlog
        )
        success_s = min(health.success_s, errors.health.success_s)
        age_s = evaluator.data.clock.wall_ns() / NS_PER_S - success_s
        body: EvaluationState = {
            "current": is_current,
            "ageSeconds": 0 if is_current else max(0, age_s),
            "storedBytes": evaluator.data.database.size_bytes(),
        }
        if not (is_current or health.problem) and (
            evaluator.is_behind or errors.is_behind
        ):
            body["progress"] = evaluator.data.progress(
                max(health.backlog_spans, errors.backlog)
            )
        return json_response(body)

    return Route("/api/zs/evaluation", state)
