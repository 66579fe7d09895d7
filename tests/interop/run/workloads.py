"""One small program per instrumentation. Each talks only to servers that it starts."""

HTTP_SERVER = """
import http.server, threading
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_HEAD = do_GET
    def log_message(self, *_): pass
server = http.server.HTTPServer(("127.0.0.1", 0), Page)
threading.Thread(target=server.serve_forever, daemon=True).start()
url = f"http://127.0.0.1:{server.server_port}"
"""

ASGI_CLIENT = """
import asyncio
async def receive(): return {"type": "http.request"}
async def send(message): pass
asyncio.run(app({
    "type": "http", "method": "GET", "path": "/items/7", "query_string": b"",
    "headers": [], "scheme": "http", "server": ("shop", 80), "http_version": "1.1",
}, receive, send))
"""

# Just enough of PostgreSQL's protocol to accept a connection and simple queries.
POSTGRES_SERVER = r"""
import socket, threading
listener = socket.create_server(("127.0.0.1", 0))
def message(kind, body): return kind + (len(body) + 4).to_bytes(4) + body
def serve():
    connection, _ = listener.accept()
    connection.recv(4096)
    connection.sendall(
        message(b"R", bytes(4)) + message(b"S", b"client_encoding\0UTF8\0")
        + message(b"S", b"DateStyle\0ISO\0") + message(b"Z", b"I")
    )
    while connection.recv(4096).startswith(b"Q"):
        connection.sendall(message(b"C", b"DELETE 0\0") + message(b"Z", b"I"))
threading.Thread(target=serve, daemon=True).start()
"""

WORKLOADS = {
    "requests": HTTP_SERVER + "import requests; requests.get(url)",
    "urllib3": HTTP_SERVER + "import urllib3; urllib3.request('GET', url)",
    "urllib": HTTP_SERVER + "from urllib.request import urlopen; urlopen(url)",
    "httpx": HTTP_SERVER + "import httpx; httpx.get(url)",
    "aiohttp_client": HTTP_SERVER
    + """
import asyncio
from aiohttp import ClientSession
async def main():
    async with ClientSession() as session:
        await session.get(url)
asyncio.run(main())
""",
    "botocore": HTTP_SERVER
    + """
import botocore.session
botocore.session.get_session().create_client(
    "s3", "eu-west-1", endpoint_url=url, aws_access_key_id="a", aws_secret_access_key="b"
).head_bucket(Bucket="shop")
""",
    "flask": """
from flask import Flask
app = Flask("shop")
app.get("/items/<int:item>")(lambda item: "ok")
app.test_client().get("/items/7")
""",
    "django": """
from django.http import HttpResponse
from django.urls import path
urlpatterns = [path("items/<int:item>", lambda request, item: HttpResponse("ok"))]
if __name__ == "__main__":
    import django, django.test
    django.setup()
    django.test.Client().get("/items/7")
""",
    "fastapi": """
from fastapi import FastAPI
app = FastAPI()
app.get("/items/{item}")(lambda item: "ok")
"""
    + ASGI_CLIENT,
    "starlette": """
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route
app = Starlette(routes=[Route("/items/{item}", lambda request: Response("ok"))])
"""
    + ASGI_CLIENT,
    "sqlite3": "import sqlite3; sqlite3.connect(':memory:').cursor().execute('SELECT 1')",
    "sqlalchemy": """
from sqlalchemy import create_engine, text
with create_engine("sqlite://").connect() as connection:
    connection.execute(text("SELECT 1"))
""",
    "psycopg2": POSTGRES_SERVER
    + """
import psycopg2
connection = psycopg2.connect(
    host="127.0.0.1", port=listener.getsockname()[1], user="shop", dbname="shop",
    sslmode="disable", gssencmode="disable",
)
connection.cursor().execute("DELETE FROM carts")
""",
    "redis": "import fakeredis; fakeredis.FakeRedis().get('cart')",
    "celery": """
from celery import Celery
app = Celery("shop", broker="memory://")
@app.task
def square(number): return number * number
square.delay(2)
square.apply([3])
""",
    "grpc": """
import grpc
from concurrent.futures import ThreadPoolExecutor
methods = {"Get": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
pool = ThreadPoolExecutor(1)
server = grpc.server(pool, handlers=[grpc.method_handlers_generic_handler("Shop", methods)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
    channel.unary_unary("/Shop/Get")(b"cart")
server.stop(None).wait()
pool.shutdown()
""",
    "jinja2": "import jinja2; jinja2.Template('{{ 1 }}').render()",
}
