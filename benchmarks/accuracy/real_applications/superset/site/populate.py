"""The schema of Superset, its administrator, and a warehouse with sales data."""

import flask_migrate
import psycopg2
from superset.app import create_app
from superset.extensions import appbuilder, security_manager

SERVER = "postgresql://app:app@127.0.0.1:5432"
WAREHOUSE = """
CREATE TABLE orders AS SELECT n AS id, n % 50 + 1 AS store, n % 97 AS amount
    FROM generate_series(1, 5000) n;
CREATE TABLE shipments AS SELECT n AS id, n % 50 + 1 AS store, n % 7 AS days
    FROM generate_series(1, 5000) n;
CREATE TABLE refunds AS SELECT n AS id, n % 50 + 1 AS store, n % 31 AS amount
    FROM generate_series(1, 2000) n;
CREATE TABLE visits AS SELECT n AS id, n % 50 + 1 AS store FROM generate_series(1, 3000) n;
CREATE VIEW store_revenue AS SELECT store, amount FROM orders;
ANALYZE
"""

for name, statement in (("app", "CREATE DATABASE warehouse"), ("warehouse", WAREHOUSE)):
    connection = psycopg2.connect(f"{SERVER}/{name}")
    connection.autocommit = True
    connection.cursor().execute(statement)
    connection.close()

with create_app().app_context():
    flask_migrate.upgrade()
    appbuilder.add_permissions(update_perms=True)
    security_manager.sync_role_definitions()
    role = security_manager.find_role("Admin")
    security_manager.add_user("admin", "", "", "admin@example.com", role, "laboratory")
