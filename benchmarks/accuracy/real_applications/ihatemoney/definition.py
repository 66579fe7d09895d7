"""I Hate Money, a shared budget manager built on Flask and SQLAlchemy."""

import base64

from benchmarks.accuracy.real_applications.application import Application, Edit, Route
from benchmarks.accuracy.real_applications.ihatemoney import faults

API = "/api/projects/trip"
BILL = "date=2026-05-02&what=$unique&amount=$id&original_currency=XXX&bill_type=Expense"
WEB_BILL = f"{BILL}&payer=1&payed_for=1&payed_for=2"
API_BILL = f"{BILL}&payer=5&payed_for=5&payed_for=6"

ROUTES = (
    Route(8, "/"),
    Route(1, "/mobile"),
    Route(2, "/favicon.ico"),
    Route(3, "/static/css/main.css"),
    Route(1, "/create"),
    Route(2, "/authenticate?project_id=trip"),
    Route(1, "/password-reminder"),
    Route(1, "/password-reminder", "POST", "id=demo", 302),
    Route(1, "/password-reminder-sent"),
    Route(1, "/lang/en", status=302),
    Route(9, "/demo/"),
    Route(3, "/demo/add"),
    Route(1, "/demo/edit"),
    Route(1, "/demo/invite"),
    Route(5, "/demo/edit/$id"),
    Route(7, "/demo/edit/$id", "POST", WEB_BILL, 302),
    Route(1, "/demo/members/add"),
    Route(1, "/demo/members/2/edit"),
    Route(2, "/demo/members/2/edit", "POST", "name=$unique&weight=1", 302),
    Route(1, "/demo/members/3/reactivate", "POST", "", 302),
    Route(6, "/demo/settle_bills"),
    Route(2, "/demo/statistics"),
    Route(1, "/demo/export/bills.csv"),
    Route(2, "/api/currencies"),
    Route(2, f"{API}/token"),
    Route(5, f"{API}/members"),
    Route(3, f"{API}/members/5"),
    Route(2, f"{API}/members/7", "PUT", "name=$unique&weight=1&activated=true"),
    Route(6, f"{API}/bills", "POST", API_BILL, 201),
    Route(9, API + "/bills/${id}00"),
    Route(5, API + "/bills/${id}00", "PUT", API_BILL),
    Route(2, f"{API}/bills/$id", status=404),
    Route(1, "/api/projects/$word", status=401),
    Route(2, "/blog/$word.php", status=404),
)

APPLICATION = Application(
    name="ihatemoney",
    setup_commands=("python populate.py",),
    web_command="gunicorn --bind 127.0.0.1:$port --threads 3 --timeout 300"
    " --keep-alive 120 wsgi:application",
    replicas=2,
    health_path="/healthcheck",
    headers={"Authorization": f"Basic {base64.b64encode(b'trip:laboratory').decode()}"},
    routes=ROUTES,
    faults=(
        "table_lock",
        "wrong_password",
        "delayed_database",
        "stopped_cache",
        "greedy_client",
        "killed_process",
        "failing_release",
        "slow_release",
        faults.row_locks.__name__,
        faults.stale_sequence.__name__,
        faults.demoted_cache.__name__,
        faults.full_disk.__name__,
    ),
    busy_table="billowers",
    column=("person", "weight"),
    expensive_route=Route(0, f"{API}/statistics"),
    expensive_route_pattern="/statistics",
    failing_edit=Edit(
        "club.py",
        '.split(";")[0]',
        '.split(";")[1]',
        "IndexError|out of range|platform_of",
        "fails on the user agent of phones",
    ),
    slow_edit=Edit(
        "club.py",
        "bill.amount for bill in recent",
        "db.session.get(Bill, bill.id).amount for bill in recent",
        r"total_spent|club\.py|N\+1|(?<![/\w])bill\b|repeat"
        r"|(\d{3}|more|many) (\S+ ){0,3}(queries|calls|statements)|\d{3} times",
        "loads each bill with a separate query",
    ),
)
