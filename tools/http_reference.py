"""The HTTP API reference and its OpenAPI description, for generate_references.py."""

import re
import sys
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from types import NoneType
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict
from unittest.mock import MagicMock

import yaml
from generate_semconv import table
from starlette.routing import Mount

from zerostate.stack.alerts.silences import Silences
from zerostate.stack.api.native import schemas
from zerostate.stack.api.native.deletions import DeletionsApi
from zerostate.stack.api.native.pipeline_stats import pipeline_stats_routes
from zerostate.stack.api.native.status import status_route
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.app.ui_app import ui_app
from zerostate.stack.collector.otlp_http import otlp_http_app
from zerostate.stack.diagnosis import incident_schemas
from zerostate.stack.diagnosis import schemas as diagnosis_schemas
from zerostate.stack.ui import ui_routes

Json = dict[str, Any]

SOURCE = yaml.safe_load(Path(__file__).with_name("http_api.yaml").read_text())
SERVERS = {"UI": "http://127.0.0.1:16686", "OTLP/HTTP": "http://127.0.0.1:4318"}
SCALARS = {bool: "boolean", str: "string", int: "integer", float: "number"}
TYPES = {
    name: kind
    for module in (schemas, diagnosis_schemas, incident_schemas)
    for name, kind in vars(module).items()
    if is_typeddict(kind)
}
ERROR = {
    "type": "object",
    "required": ["httpCode", "message"],
    "properties": {
        "httpCode": {"type": "integer"},
        "message": {"type": "string"},
        "position": {"type": "integer"},
        "candidates": {"type": "array", "items": {"type": "string"}},
    },
}


def flatten(routes: Iterable[Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the path and method of each route, except the fallbacks for unknown paths."""
    for route in routes:
        if isinstance(route, Mount):
            yield from flatten(route.routes, prefix + route.path)
        elif not route.path.endswith("{rest:path}"):
            (method,) = route.methods - {"HEAD"}
            yield prefix + route.path_format, method


@cache
def endpoints() -> dict[str, Json]:
    """Join the route tables with the descriptions; exit unless they list the same paths."""
    stub = MagicMock()
    stack_routes = [
        status_route(stub, stub, stub),
        ImportApi(stub).route(),
        *Silences(stub, stub).routes(),
        *DeletionsApi(stub, stub, stub, stub).routes(),
        *pipeline_stats_routes(stub, stub, stub),
        *PrometheusApi(stub).routes(),
    ]
    app: Any = ui_app(stub, stub, None, stack_routes)
    while not hasattr(app, "routes"):
        app = app._app  # noqa: SLF001  # unwraps a middleware
    ports = {
        "UI": dict(flatten(app.routes)),
        "OTLP/HTTP": dict(flatten(otlp_http_app(stub).routes)),
    }
    methods = ports["UI"] | ports["OTLP/HTTP"]
    described = {
        path: {"section": section}
        | (entry if isinstance(entry, dict) else {"summary": entry})
        for section, entries in SOURCE["sections"].items()
        for path, entry in entries.items()
    }
    pages = dict(flatten(ui_routes()))
    if mismatched := (methods.keys() - pages.keys()) ^ described.keys():
        sys.exit(f"tools/http_api.yaml: missing or obsolete: {sorted(mismatched)}")
    for path, entry in described.items():
        entry["method"] = methods[path]
        entry["ports"] = [port for port in ports if path in ports[port]]
    return described


def parameters(path: str, entry: Json) -> list[Json]:
    names = {
        "path": re.findall(r"{(\w+)}", path),
        "query": entry.get("query", "").split(),
    }
    return [
        {
            "name": name.rstrip("!").partition("@")[0],
            "in": location,
            "required": location == "path" or name.endswith("!"),
            "description": SOURCE["parameters"][name.rstrip("!")],
            "schema": {"type": "string"},
        }
        for location in names
        for name in names[location]
    ]


def reference(name: str) -> Json:
    return {"$ref": f"#/components/schemas/{name}"}


def schema(hint: Any) -> Json:  # noqa: ANN401  # a type hint
    if get_origin(hint) is list:
        return {"type": "array", "items": schema(get_args(hint)[0])}
    if get_origin(hint) is dict:
        return {"type": "object", "additionalProperties": schema(get_args(hint)[1])}
    if NoneType in get_args(hint):
        return {"anyOf": [schema(get_args(hint)[0]), {"type": "null"}]}
    if hint is object:
        return {}
    return reference(hint.__name__) if is_typeddict(hint) else {"type": SCALARS[hint]}


def object_schema(name: str) -> Json:
    properties = {}
    for field, hint in get_type_hints(TYPES[name]).items():
        text = SOURCE["fields"].get(f"{name}.{field}", SOURCE["fields"].get(field))
        properties[field] = schema(hint) | ({"description": text} if text else {})
    required = sorted(TYPES[name].__required_keys__)
    return {"type": "object", "required": required, "properties": properties}


def operation(path: str, entry: Json) -> Json:
    body = {"schema": reference(entry["returns"])} if "returns" in entry else {}
    media = entry.get("body") if entry["section"] == "OTLP/HTTP" else None
    content = dict.fromkeys(media or [entry.get("media", "application/json")], body)
    error: Json = {"description": "Error"}
    if path.startswith(("/api/zs/", "/api/v3/")):
        error["content"] = {
            "application/json": {"schema": reference("Error")},
            "text/plain": {},
        }
    result = {
        "tags": [entry["section"]],
        "description": entry["summary"],
        "parameters": parameters(path, entry),
        "responses": {
            "200": {"description": "OK", "content": content},
            "default": error,
        },
    }
    if entry["ports"] != ["UI"]:
        result["servers"] = [{"url": SERVERS[port]} for port in entry["ports"]]
    if "body" in entry:
        types: Json = {media_type: {} for media_type in entry["body"]}
        result["requestBody"] = {"required": True, "content": types}
    return result


def openapi() -> Json:
    error = {"type": "object", "required": ["error"], "properties": {"error": ERROR}}
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "ZeroState HTTP API",
            "version": "1",
            "description": "Generated by `make docs`. See http-api.md for conventions.",
        },
        "servers": [{"url": SERVERS["UI"]}],
        "security": [{}, {"token": []}],
        "paths": {
            path: {entry["method"].lower(): operation(path, entry)}
            for path, entry in endpoints().items()
        },
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": {name: object_schema(name) for name in TYPES} | {"Error": error},
        },
    }


def http_page() -> Iterator[str]:
    yield SOURCE["conventions"]
    for section, paths in SOURCE["sections"].items():
        yield from (f"## {section}", SOURCE["introductions"][section])
        entries = {path: endpoints()[path] for path in paths}
        if section == "Native API":
            for path, entry in entries.items():
                yield from route_section(path, entry)
            continue
        rows = [
            (f"`{entry['method']} {path}`", ", ".join(entry["ports"]), entry["summary"])
            for path, entry in entries.items()
        ]
        yield table(("route", "port", "description"), rows)
    pages = ", ".join(f"`{path}`" for path, _ in flatten(ui_routes()))
    yield from (
        "## Web UI",
        f"The UI port also serves these pages and assets: {pages}.",
    )
    yield "## Response types"
    for name in TYPES:
        yield from type_section(name)


def route_section(path: str, entry: Json) -> Iterator[str]:
    yield f"### `{entry['method']} {path}`"
    returns = f" Returns {type_link(entry['returns'])}." if "returns" in entry else ""
    yield entry["summary"] + returns
    rows = [
        (f"`{item['name']}`" + " (required)" * item["required"], item["description"])
        for item in parameters(path, entry)
    ]
    if rows:
        yield table(("parameter", "description"), rows)


def type_section(name: str) -> Iterator[str]:
    # Before Python 3.12, a TypedDict does not record its base class.
    fields = {
        other: get_type_hints(kind, include_extras=True).items()
        for other, kind in TYPES.items()
    }
    subsets = (
        other for other in TYPES if all(item in fields[name] for item in fields[other])
    )
    base = max(
        (other for other in subsets if other != name),
        key=lambda other: len(fields[other]),
        default="",
    )
    described = object_schema(name)
    rows = [
        (
            f"`{field}`" + " (optional)" * (field not in described["required"]),
            type_text(value),
            value.get("description", ""),
        )
        for field, value in described["properties"].items()
        if field not in dict(fields.get(base, ()))
    ]
    yield f"### {name}"
    if base:
        yield f"The fields of {type_link(base)}, and:"
    yield table(("field", "type", "description"), rows)


def type_text(value: Json) -> str:
    if "items" in value:
        return f"array of {type_text(value['items'])}"
    if "anyOf" in value:
        return " or ".join(map(type_text, value["anyOf"]))
    if value.get("additionalProperties"):
        return f"map of {type_text(value['additionalProperties'])}"
    if "$ref" in value:
        return type_link(value["$ref"].rpartition("/")[2])
    return str(value.get("type", "any"))


def type_link(name: str) -> str:
    return f"[{name}](#{name.lower()})"
