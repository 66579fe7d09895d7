"""The HTTP API reference and its OpenAPI description, for generate_references.py."""

import json
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import yaml
from generate_semconv import table
from response_types import (
    Json,
    bases_of,
    object_schema,
    own_fields,
    reference,
    response_types,
)
from starlette.routing import Mount

from zerostate.stack.api.native.deletions import DeletionsApi
from zerostate.stack.api.native.destinations import DestinationsApi
from zerostate.stack.api.native.pipeline_stats import pipeline_stats_routes
from zerostate.stack.api.native.silences import SilencesApi
from zerostate.stack.api.native.status import status_route
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.api.prometheus.span_metrics import PrometheusApi
from zerostate.stack.app.import_routes import import_routes
from zerostate.stack.app.ui_app import ui_app
from zerostate.stack.collector.otlp_http import otlp_http_app
from zerostate.stack.ui import ui_routes

SOURCE = yaml.safe_load(Path(__file__).with_name("http_api.yaml").read_text())
SERVERS = {"UI": "http://127.0.0.1:16686", "OTLP/HTTP": "http://127.0.0.1:4318"}
MIN_COMMON_USES = 2
"""A parameter or field that this many routes or types have is described only once."""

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
        *DestinationsApi(stub).routes(),
        *SilencesApi(stub, stub).routes(),
        *DeletionsApi(stub, stub, stub, stub).routes(),
        *pipeline_stats_routes(stub, stub, stub),
        *PrometheusApi(stub).routes(),
    ]
    app: Any = ui_app(stub, stub, None, stack_routes)
    while not hasattr(app, "routes"):
        app = app._app  # noqa: SLF001  # unwraps a middleware
    ports = {
        "UI": dict(flatten(app.routes)),
        "OTLP/HTTP": dict(
            flatten([*otlp_http_app(stub).routes, *import_routes(stub, "", None)])
        ),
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
        sys.exit(
            f"tools/generators/http_api.yaml: missing or obsolete: {sorted(mismatched)}"
        )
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


@cache
def schemas() -> dict[str, Json]:
    """Return the schema of each response type; exit if a described field does not exist."""
    result = {name: object_schema(name, SOURCE["fields"]) for name in response_types()}
    fields = {
        key
        for name in result
        for field in own_fields(name)
        for key in (field, f"{name}.{field}")
    }
    if obsolete := SOURCE["fields"].keys() - fields:
        sys.exit(f"tools/generators/http_api.yaml: obsolete fields: {sorted(obsolete)}")
    return result


def returned(entry: Json) -> Json:
    options = [reference(name) for name in entry["returns"].split(" or ")]
    return options[0] if len(options) == 1 else {"anyOf": options}


def operation(path: str, entry: Json) -> Json:
    body = {"schema": returned(entry)} if "returns" in entry else {}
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
            "schemas": schemas() | {"Error": error},
        },
    }


def http_page() -> Iterator[str]:
    yield SOURCE["conventions"]
    for section, paths in SOURCE["sections"].items():
        yield from (f"## {section}", SOURCE["introductions"][section])
        entries = {path: endpoints()[path] for path in paths}
        if section == "Native API":
            yield "### Common parameters"
            rows = [(f"`{name}`", text) for name, text in common_parameters().items()]
            yield table(("parameter", "description"), rows)
            yield "### Common fields"
            yield "These descriptions apply wherever a field has none of its own."
            rows = [(f"`{name}`", SOURCE["fields"][name]) for name in common_fields()]
            yield table(("field", "description"), rows)
            for path, entry in entries.items():
                yield from route_section(path, entry)
            continue
        # If all routes of a section have the same port, its introduction names it.
        ports = {path: ", ".join(entry["ports"]) for path, entry in entries.items()}
        if len(set(ports.values())) == 1:
            ports = dict.fromkeys(ports, "")
        rows = [
            (f"`{entry['method']} {path}`", ports[path], entry["summary"])
            for path, entry in entries.items()
        ]
        yield table(("route", "port", "description"), rows)
    pages = ", ".join(f"`{path}`" for path, _ in flatten(ui_routes()))
    yield from (
        "## Web UI",
        f"The UI port also serves these pages and assets: {pages}.",
    )
    yield "## Response types"
    for name in schemas():
        if name not in inlined_types():
            yield from (f"### {name}", "\n".join(field_lines(name)))


@cache
def common_parameters() -> dict[str, str]:
    """Return the descriptions of the frequent parameters and of those in paths, by name."""
    counts = Counter(
        (item["name"], item["description"])
        for path, entry in endpoints().items()
        for item in parameters(path, entry)
    )
    in_paths = {
        name
        for path, entry in endpoints().items()
        if entry["section"] == "Native API"
        for name in re.findall(r"{(\w+)}", path)
    }
    common: dict[str, str] = {}
    for (name, description), count in counts.most_common():
        if count >= MIN_COMMON_USES or name in in_paths:
            common.setdefault(name, description)
    return common


@cache
def common_fields() -> list[str]:
    """Return the fields that several response types describe in the same words."""
    counts = Counter(
        field
        for name in schemas()
        for field in own_fields(name)
        if field in SOURCE["fields"] and f"{name}.{field}" not in SOURCE["fields"]
    )
    return sorted(field for field in counts if counts[field] >= MIN_COMMON_USES)


def route_section(path: str, entry: Json) -> Iterator[str]:
    yield f"### `{entry['method']} {path}`"
    yield entry["summary"]
    own, shared = [], []
    for item in parameters(path, entry):
        name = f"`{item['name']}`" + (" (required)" if item["required"] else "")
        if common_parameters().get(item["name"]) == item["description"]:
            if item["in"] != "path":  # the heading shows those
                shared.append(name)
        else:
            own.append((name, item["description"]))
    if own:
        yield table(("parameter", "description"), own)
    if shared:
        yield f"[Common parameters](#common-parameters): {', '.join(shared)}"
    if "media" in entry:
        yield f"Returns `{entry['media']}`."
    elif (name := entry["returns"]) in inlined_types():
        yield from ("Returns:", "\n".join(field_lines(name)))
    else:
        yield f"Returns {type_text(returned(entry))}."


def referenced_types(value: Json) -> list[str]:
    return re.findall(r"#/components/schemas/(\w+)", json.dumps(value))


@cache
def inlined_types() -> set[str]:
    """Return the types that are described in the only place that uses them."""
    places = [
        referenced_types(returned(entry))
        for entry in endpoints().values()
        if "returns" in entry
    ]
    for name, schema in schemas().items():
        places += [[base] for base in bases_of(name)]
        places += [referenced_types(schema["properties"][f]) for f in own_fields(name)]
    uses = Counter(name for place in places for name in place)
    # The members of a union need their names to be told apart.
    return {place[0] for place in places if len(place) == 1 and uses[place[0]] == 1}


def field_lines(name: str) -> Iterator[str]:
    """Yield the fields of a type as a list. Fields that differ only in name share a line."""
    for base in bases_of(name):
        if base in inlined_types():
            yield from field_lines(base)
        else:
            yield f"- the fields of {type_link(base)}"
    schema = schemas()[name]
    groups: dict[tuple[str, ...], list[str]] = {}
    for field in own_fields(name):
        value = dict(schema["properties"][field])
        if field in common_fields() and f"{name}.{field}" not in SOURCE["fields"]:
            del value["description"]
        details = field_details(value, is_required=field in schema["required"])
        nested = [each for each in referenced_types(value) if each in inlined_types()]
        groups.setdefault((details, *nested), []).append(f"`{field}`")
    for (details, *nested), fields in groups.items():
        yield f"- {', '.join(fields)}{details}"
        for inner in nested:
            yield from (f"  {line}" for line in field_lines(inner))


def field_details(value: Json, *, is_required: bool) -> str:
    """Format the type and the description that follow the name of a field."""
    notes = [] if type_text(value) == "string" else [type_text(value)]
    if not is_required:
        notes.append("optional")
    text = f" ({', '.join(notes)})" if notes else ""
    return f"{text}: {value['description']}" if "description" in value else text


def type_text(value: Json) -> str:  # noqa: PLR0911  # one case per kind of schema
    if "enum" in value:
        *others, last = (f"`{option}`" for option in value["enum"])
        return f"{', '.join(others)} or {last}" if others else last
    if "prefixItems" in value:
        return f"({', '.join(map(type_text, value['prefixItems']))})"
    if "items" in value:
        return f"array of {type_text(value['items'])}"
    if "anyOf" in value:
        return " or ".join(map(type_text, value["anyOf"]))
    if value.get("additionalProperties"):
        return f"map of {type_text(value['additionalProperties'])}"
    if "$ref" in value:
        (name,) = referenced_types(value)
        return "object" if name in inlined_types() else type_link(name)
    return str(value.get("type", "any"))


def type_link(name: str) -> str:
    return f"[{name}](#{name.lower()})"
