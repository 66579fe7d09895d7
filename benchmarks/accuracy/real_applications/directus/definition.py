"""Directus, a Node.js data API, under OpenTelemetry's automatic instrumentation."""

import random
from collections.abc import Callable

from benchmarks.accuracy.real_applications.application import Application, Edit, Route
from benchmarks.accuracy.real_applications.traffic import ITEMS, WORDS

MODULES = "$installation/node_modules"
COLLECTIONS = {
    "brands": {"name": "string"},
    "products": {
        "name": "string",
        "badge": "string",
        "price": "integer",
        "brand": "integer",
    },
    "reviews": {"text": "text", "stars": "integer", "product": "integer"},
    "orders": {"reference": "string", "state": "string", "product": "integer"},
}
RELATIONS = (
    ("products", "brand", "brands"),
    ("reviews", "product", "products"),
    ("orders", "product", "products"),
)

ROUTES = (
    Route(10, "/items/products?limit=20&fields=*,brand.name"),
    Route(12, "/items/products/$id"),
    Route(4, "/items/products?search=$word"),
    Route(4, "/items/brands"),
    Route(2, "/items/brands/$id"),
    Route(7, "/items/reviews?filter[product][_eq]=$id"),
    Route(2, "/items/reviews?aggregate[avg]=stars&groupBy=product"),
    Route(4, "/items/orders?sort=-id&limit=10&fields=*,product.name"),
    Route(3, "/items/orders/$id"),
    Route(5, "/items/orders", "POST", {"reference": "$unique", "product": "$id"}),
    Route(3, "/items/orders/$id", "PATCH", {"state": "$word"}),
    Route(3, "/items/reviews", "POST", {"text": "$word", "stars": 4, "product": "$id"}),
    Route(2, "/items/products/$id", "PATCH", {"price": "$id"}),
    Route(3, "/graphql", "POST", {"query": "{ brands(limit: 5) { id name } }"}),
    Route(5, "/users/me"),
    Route(2, "/users/me/track/page", "PATCH", {"last_page": "/$word"}, 204),
    Route(1, "/users"),
    Route(1, "/roles"),
    Route(1, "/permissions"),
    Route(1, "/collections"),
    Route(1, "/collections/products"),
    Route(1, "/fields/products"),
    Route(1, "/relations"),
    Route(1, "/activity?limit=20&sort=-id"),
    Route(1, "/activity/$id"),
    Route(1, "/revisions?limit=20"),
    Route(1, "/revisions/$id"),
    Route(1, "/files"),
    Route(1, "/folders"),
    Route(1, "/folders", "POST", {"name": "$unique"}),
    Route(1, "/presets"),
    Route(1, "/settings"),
    Route(1, "/notifications"),
    Route(1, "/dashboards"),
    Route(1, "/flows"),
    Route(1, "/server/info"),
    Route(2, "/items/products/9000$id", status=403),
    Route(2, "/$word.php", status=404),
    Route(1, "/favicon.ico", status=404),
)


def populate(send: Callable[[Route], None]) -> None:
    def post(path: str, body: dict | list) -> None:
        send(Route(0, path, "POST", body))

    for name, types in COLLECTIONS.items():
        key = {"is_primary_key": True, "has_auto_increment": True}
        fields = [{"field": "id", "type": "integer", "schema": key}]
        fields += [{"field": field, "type": kind} for field, kind in types.items()]
        post(
            "/collections",
            {"collection": name, "fields": fields, "schema": {}, "meta": {}},
        )
    for name, field, target in RELATIONS:
        post(
            "/relations",
            {"collection": name, "field": field, "related_collection": target},
        )

    rng = random.Random(0)
    numbers = range(1, ITEMS + 1)
    post("/items/brands", [{"name": f"Brand {number}"} for number in numbers])
    for number in numbers:
        badge = rng.choice(["new", "sale", None])
        product = {
            "name": rng.choice(WORDS),
            "badge": badge,
            "price": number,
            "brand": number,
        }
        review = {
            "text": " ".join(rng.choices(WORDS, k=80)),
            "stars": 3,
            "product": number,
        }
        post("/items/products", product)
        post("/items/reviews", [review] * 4)
        post("/items/orders", {"reference": "$unique", "product": number})


APPLICATION = Application(
    name="directus",
    # No setting disables the update check of this version.
    replaced_files={
        "node_modules/@directus/update-check/dist/index.js": (
            "export const isUpToDate = async () => null;"
        )
    },
    setup_commands=(
        "mkdir uploads",
        f"node {MODULES}/@directus/api/dist/cli/run.js bootstrap",
        (
            "psql -q postgresql://app:app@127.0.0.1/app"
            " -c \"UPDATE directus_users SET token = 'laboratory'\""
        ),
    ),
    web_command=f"node --experimental-loader {MODULES}/@opentelemetry/instrumentation/hook.mjs"
    " --require @opentelemetry/auto-instrumentations-node/register"
    f" {MODULES}/@directus/api/dist/start.js",
    variables={
        "NODE_ENV": "production",
        "NODE_PATH": MODULES,
        "HOST": "127.0.0.1",
        "PORT": "$port",
        "PUBLIC_URL": "http://127.0.0.1:8080",
        "SERVER_KEEP_ALIVE_TIMEOUT": "120000",
        "KEY": "laboratory",
        "SECRET": "laboratory",
        "ADMIN_EMAIL": "admin@example.com",
        "ADMIN_PASSWORD": "laboratory",
        "TELEMETRY": "false",
        "SERVE_APP": "false",
        "LOG_STYLE": "raw",
        "DB_CLIENT": "pg",
        "DB_CONNECTION_STRING": "postgresql://app:app@127.0.0.1:5432/app",
        "RATE_LIMITER_ENABLED": "true",
        "RATE_LIMITER_POINTS": "1000",
        "RATE_LIMITER_STORE": "redis",
        "RATE_LIMITER_REDIS": "redis://127.0.0.1:6379",
    },
    populate=populate,
    health_path="/server/ping",
    headers={"Authorization": "Bearer laboratory"},
    routes=ROUTES,
    faults=(
        "table_lock",
        "read_only_database",
        "revoked_privilege",
        "connection_limit",
        "stopped_database",
        "delayed_cache",
        "full_cache",
        "greedy_client",
        "frozen_process",
        "failing_release",
    ),
    busy_table="reviews",
    column=("products", "price"),
    expensive_route=Route(0, "/revisions?limit=-1&fields=*.*.*&export=xml"),
    expensive_route_pattern="/revisions",
    failing_edit=Edit(
        "extensions/hooks/catalog/index.js",
        "badge?.",
        "badge.",
        "TypeError|toUpperCase",
        "fails on products without a badge",
    ),
)
