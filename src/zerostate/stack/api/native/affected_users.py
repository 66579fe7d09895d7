"""The endpoints that list all users or tenants of an incident, as JSON pages or as CSV."""

import csv
import io
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.params import parse_int
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.incidents.affected_users import AffectedUsers, Ranking
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.store.capabilities.analysis import MAX_VALUE_ROWS

PAGE_ROWS: Final = 100
"""A row has two queries of up to 3.5 kB."""

_FORMULA_STARTS: Final = tuple("=+-@\uff1d\uff0b\uff0d\uff20")
"""A spreadsheet evaluates a cell that starts with one of these, also in its full-width form."""


@final
class AffectedUsersApi:
    def __init__(self, incidents: IncidentListing) -> None:
        self._incidents = incidents

    def routes(self) -> list[BaseRoute]:
        path = "/api/zs/incidents/{incident_id}/affected/{group}"
        return [
            Route(path, v3_errors(self._page)),
            Route(f"{path}/csv", v3_errors(self._download)),
        ]

    async def _page(self, request: Request) -> Response:
        offset = parse_int(
            "offset", request.query_params.get("offset", "0"), 0, MAX_VALUE_ROWS
        )
        users, ranking = await self._find(request)
        return json_response(users.page(ranking, slice(offset, offset + PAGE_ROWS)))

    async def _download(self, request: Request) -> Response:
        users, ranking = await self._find(request)
        # A file cannot say that it lacks rows.
        if not users.is_complete:
            raise InvalidQueryError("the incident has too many requests for a download")
        name = f"affected-{request.path_params['group']}.csv"
        headers = {"Content-Disposition": f'attachment; filename="{name}"'}
        return await build_in_thread(
            lambda: Response(_csv(ranking), media_type="text/csv", headers=headers)
        )

    async def _find(self, request: Request) -> tuple[AffectedUsers, Ranking]:
        users = await self._incidents.affected_users(request.path_params["incident_id"])
        if users and (ranking := users.rankings.get(request.path_params["group"])):
            return users, ranking
        raise TraceNotFoundError(
            "no such incident, or none of its stored spans identifies such `users` or `tenants`"
        )


def _csv(ranking: Ranking) -> bytes:
    file = io.StringIO()
    # Quotes keep a cell whole where the separator is a semicolon.
    writer = csv.writer(file, quoting=csv.QUOTE_NONNUMERIC)
    writer.writerow([ranking.attribute, "affected", "failed"])
    for each in ranking.identities:
        is_formula = each.value.lstrip().startswith(_FORMULA_STARTS)
        writer.writerow(["'" * is_formula + each.value, each.affected, each.failed])
    # Without a byte order mark, Excel assumes a legacy encoding.
    return file.getvalue().encode("utf-8-sig")
