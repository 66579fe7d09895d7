"""Kinto, a JSON storage service built on Pyramid."""

import base64
from collections.abc import Callable

from benchmarks.accuracy.real_applications.application import Application, Edit, Route
from benchmarks.accuracy.real_applications.kinto import faults
from benchmarks.accuracy.real_applications.traffic import ITEMS, WORDS

BUCKET = "/v1/buckets/team"
NOTES = f"{BUCKET}/collections/notes"
TASKS = f"{BUCKET}/collections/tasks"
ARCHIVE = "/v1/buckets/archive"
RECORD = {"data": {"title": "$word", "text": "$unique"}}
GROUP = {"data": {"members": ["account:$word"]}}

ROUTES = (
    Route(4, "/v1/"),
    Route(1, "/v1/contribute.json"),
    Route(1, "/v1/accounts"),
    Route(2, "/v1/accounts/editor"),
    Route(1, "/v1/permissions?_limit=20&resource_name=bucket"),
    Route(3, "/v1/buckets"),
    Route(3, BUCKET),
    Route(1, BUCKET, "PATCH", RECORD),
    Route(3, f"{BUCKET}/history?_limit=20"),
    Route(2, f"{BUCKET}/groups"),
    Route(1, f"{BUCKET}/groups", "HEAD"),
    Route(1, f"{BUCKET}/groups", "POST", GROUP, 201),
    Route(2, f"{BUCKET}/groups/g$id"),
    Route(1, f"{BUCKET}/groups/g$id", "PUT", GROUP),
    Route(1, f"{BUCKET}/groups/g$id", "PATCH", GROUP),
    Route(3, f"{BUCKET}/collections"),
    Route(1, f"{BUCKET}/collections", "HEAD"),
    Route(1, f"{BUCKET}/collections", "POST", RECORD, 201),
    Route(4, NOTES),
    Route(1, NOTES, "PATCH", RECORD),
    Route(1, TASKS, "PUT", RECORD),
    Route(12, f"{NOTES}/records?_limit=20"),
    Route(4, f"{NOTES}/records?title=$word"),
    Route(2, f"{NOTES}/records", "HEAD"),
    Route(14, f"{NOTES}/records/n$id"),
    Route(6, f"{NOTES}/records/n$id", "PATCH", RECORD),
    Route(4, f"{NOTES}/records/n$id", "PUT", RECORD),
    Route(5, f"{TASKS}/records?_limit=20"),
    Route(7, f"{TASKS}/records", "POST", RECORD, 201),
    Route(1, f"{TASKS}/records?title=$word&_limit=1", "DELETE"),
    Route(2, "/v1/batch", "POST", {"requests": [{"path": NOTES}, {"path": TASKS}]}),
    Route(3, f"{NOTES}/records/$unique", status=404),
    Route(2, "/v1/$word.php", status=404),
    Route(1, "/v1/buckets/$word", status=403),
)


def populate(send: Callable[[Route], None]) -> None:
    def create(path: str, body: dict) -> None:
        send(Route(0, path, "PUT", body, 201))

    for path in (BUCKET, NOTES, TASKS, ARCHIVE):
        create(path, RECORD)
    report = {"data": {"rows": [dict.fromkeys(WORDS, 1)] * 1500}}
    for number in range(1, ITEMS + 1):
        create(f"{NOTES}/records/n{number}", RECORD)
        create(f"{BUCKET}/groups/g{number}", GROUP)
        create(f"{ARCHIVE}/collections/c{number}", report)


APPLICATION = Application(
    name="kinto",
    setup_commands=(
        "kinto migrate --ini kinto.ini",
        "kinto create-user --ini kinto.ini -u editor -p laboratory",
    ),
    web_command="gunicorn --bind 127.0.0.1:$port --threads 3 --timeout 300"
    " --keep-alive 120 wsgi:application",
    replicas=2,
    variables={"PYTHONPATH": "."},
    populate=populate,
    health_path="/v1/__lbheartbeat__",
    headers={
        "Authorization": f"Basic {base64.b64encode(b'editor:laboratory').decode()}"
    },
    routes=ROUTES,
    faults=(
        "table_lock",
        "read_only_database",
        "missing_column",
        "stopped_database",
        "delayed_database",
        "delayed_cache",
        "greedy_client",
        "frozen_process",
        "failing_release",
        "slow_release",
        faults.slow_trigger.__name__,
        faults.cache_password.__name__,
    ),
    busy_table="access_control_entries",
    column=("user_principals", "principal"),
    expensive_route=Route(0, f"{ARCHIVE}/history"),
    expensive_route_pattern="/history",
    failing_edit=Edit(
        "notes.py",
        '.get("subtitle", "")',
        '["subtitle"]',
        "KeyError|subtitle",
        "fails on records without a subtitle",
    ),
    slow_edit=Edit(
        "notes.py",
        "hashlib.sha256(text.encode()).hexdigest()",
        'hashlib.pbkdf2_hmac("sha512", text.encode(), b"notes", 1_000_000).hex()',
        r"fingerprint|audit_change|notes\.py|pbkdf2",
        "uses a password hash for fingerprints",
    ),
)
