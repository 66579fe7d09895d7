"""The response of ``/api/zs/queries``."""

from typing import TypedDict


class QueryEndpoint(TypedDict):
    service: str
    operation: str
    calls: int
    callsPerRequest: float
    totalNano: int


class QueryLocation(TypedDict):
    location: str
    calls: int


class RankedQuery(TypedDict):
    fingerprint: str
    statement: str
    database: str
    calls: int
    errors: int
    callsPerRequest: float
    totalNano: int
    trend: list[int]
    endpoints: list[QueryEndpoint]
    endpointCount: int
    locations: list[QueryLocation]
    traceId: str
    spanId: str


class RankedQueries(TypedDict):
    queries: list[RankedQuery]
    queryCount: int
    totalNano: int
    stepSeconds: int
    environments: list[str]
    estimated: bool
    complete: bool
