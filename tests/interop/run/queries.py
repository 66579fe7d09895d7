"""Programs that send statements to PostgreSQL in every way that their driver offers.

Each statement names a table or column ``case_NAME``, by which it is counted.
"""

PSYCOPG2 = """
import io, psycopg2, psycopg2.extras as extras
from psycopg2 import extensions, sql
plain = psycopg2.connect("")
plain.cursor().execute("SELECT 1 AS case_default")
plain.cursor().execute(query="SELECT 1 AS case_keyword")
plain.cursor().execute(sql.SQL("SELECT 1 AS case_composable"))
plain.cursor().execute(b"SELECT 1 AS case_bytes")
plain.cursor().executemany("SELECT %s AS case_many", [(1,)])
extras.execute_values(plain.cursor(), "SELECT 1 AS case_values FROM (VALUES %s) v", [(1,)])
cursor = plain.cursor(cursor_factory=extras.RealDictCursor)
cursor.execute("SELECT 1 AS case_factory_of_cursor")
assert cursor.fetchone() == {"case_factory_of_cursor": 1}
assert isinstance(cursor, extras.RealDictCursor) and plain.cursor_factory is None
for cursor in plain.cursor("a"), plain.cursor("b", extras.DictCursor, True):
    cursor.execute("SELECT generate_series(1, 3) AS case_named")
    assert len(list(cursor)) == 3
class Own(extensions.cursor):
    def execute(self, statement):
        extensions.cursor.execute(self, statement)
plain.cursor_factory = Own
plain.cursor().execute("SELECT 1 AS case_factory_assigned")
for other in (
    psycopg2.connect("", cursor_factory=extras.RealDictCursor),
    psycopg2.connect("", None, extras.RealDictCursor),
):
    other.cursor().execute("SELECT 1 AS case_factory_of_connect")
cursor = psycopg2.connect("", extras.RealDictConnection).cursor()
cursor.execute("SELECT 1 AS case_connection_factory")
assert cursor.fetchone() == {"case_connection_factory": 1}
waiting = psycopg2.connect("", async_=True)
extras.wait_select(waiting)
cursor = waiting.cursor()
cursor.execute("SELECT 1 AS case_async")
extras.wait_select(waiting)
cursor = plain.cursor()
cursor.copy_from(io.StringIO("1"), "case_copy")
cursor.copy_to(io.StringIO(), table="case_copy")
cursor.copy_expert("COPY case_copy TO STDOUT", io.StringIO())
cursor.callproc("case_function")
"""

PSYCOPG = """
import psycopg
from psycopg import sql
plain = psycopg.connect()
plain.execute("SELECT 1 AS case_shortcut")
plain.cursor().execute(query="SELECT 1 AS case_keyword")
plain.cursor().execute(sql.SQL("SELECT 1 AS {}").format(sql.Identifier("case_composed")))
plain.cursor().executemany("SELECT %s AS case_many", [(1,)])
for kind in psycopg.Cursor, psycopg.ClientCursor, psycopg.RawCursor:
    kind(plain).execute("SELECT 1 AS case_constructed")
with plain.cursor("a") as cursor:
    assert len(list(cursor.execute("SELECT generate_series(1, 3) AS case_named"))) == 3
assert list(plain.cursor().stream("SELECT 1 AS case_stream")) == [(1,)]
with plain.cursor().copy("COPY case_copy FROM STDIN") as copy:
    copy.write_row([1])
with plain.pipeline():
    plain.execute("SELECT 1 AS case_pipeline")
plain.cursor_factory = psycopg.ClientCursor
plain.execute("SELECT 1 AS case_factory_assigned")
other = psycopg.Connection.connect(cursor_factory=psycopg.ClientCursor)
assert type(other.execute("SELECT 1 AS case_factory_of_connect")) is psycopg.ClientCursor
"""

PSYCOPG_ASYNC = """
import asyncio, psycopg
async def main():
    plain = await psycopg.AsyncConnection.connect()
    await plain.execute("SELECT 1 AS case_shortcut")
    await plain.cursor().executemany("SELECT %s AS case_many", [(1,)])
    await psycopg.AsyncClientCursor(plain).execute("SELECT 1 AS case_constructed")
    async with plain.cursor("a") as cursor:
        await cursor.execute("SELECT 1 AS case_named")
    assert [row async for row in plain.cursor().stream("SELECT 1 AS case_stream")]
    async with plain.cursor().copy("COPY case_copy FROM STDIN") as copy:
        await copy.write_row([1])
asyncio.run(main())
"""

ASYNCPG = """
import asyncio, asyncpg, io
async def main():
    plain = await asyncpg.connect()
    await plain.execute("SELECT 1 AS case_execute")
    await plain.fetch("SELECT 1 AS case_fetch")
    await plain.fetchmany("SELECT $1::int AS case_many", [(1,)])
    await (await plain.prepare("SELECT 1 AS case_prepared")).fetch()
    await plain.copy_records_to_table("case_copy", records=[(1,)])
    await plain.copy_to_table("case_copy", source=io.BytesIO(b"1"))
    await plain.copy_from_table("case_copy", output=io.BytesIO())
    await plain.copy_from_query("SELECT 1 AS case_copy_query", output=io.BytesIO())
asyncio.run(main())
"""

DJANGO = """
import asyncio, django
from django.conf import settings
engine = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
settings.configure(DATABASES={"default": engine})
django.setup()
from django.db import connection, models
class Row(models.Model):
    id = models.IntegerField(primary_key=True)
    class Meta:
        app_label, db_table = "shop", "case_copy"
def rows(name):
    return Row.objects.extra(where=[f"'{name}' IS NOT NULL"]).values("id")
list(rows("case_list"))
list(rows("case_iterator").iterator())
async def iterate():
    return [row async for row in rows("case_aiterator").aiterator()]
asyncio.run(iterate())
connection.cursor().callproc("case_function")
"""

QUERIES = {
    "psycopg2": PSYCOPG2,
    "psycopg": PSYCOPG,
    "psycopg-async": PSYCOPG_ASYNC,
    "asyncpg": ASYNCPG,
    "django-psycopg": DJANGO,
    "django-psycopg2": f"import sys\nsys.modules['psycopg'] = None{DJANGO}",
}
