"""A program for each advised instrumentation, which prints what its library returns."""

from interop.run.workloads import HTTP_SERVER

GRPC = """
import asyncio, grpc, threading
from concurrent.futures import ThreadPoolExecutor
def tags(request, context):
    return "".join(v for k, v in context.invocation_metadata() if k == "tag").encode()
def generates(request, context): yield from (b"a", b"b")
def rejects(request, context): context.abort(grpc.StatusCode.NOT_FOUND, "no such item")
def endless(request, context):
    while context.is_active(): yield b"a"
async def yields(request, context): yield b"a"
async def writes(request, context): await context.write(b"a")
async def joins(requests, context): return b"".join([each async for each in requests])
async def echoes(requests, context): await context.write(await context.read())
methods = {f.__name__: grpc.unary_stream_rpc_method_handler(f)
           for f in (generates, endless, yields, writes)}
methods |= {f.__name__: grpc.unary_unary_rpc_method_handler(f) for f in (tags, rejects)}
methods["joins"] = grpc.stream_unary_rpc_method_handler(joins)
methods["echoes"] = grpc.stream_stream_rpc_method_handler(echoes)
handlers = [grpc.method_handlers_generic_handler("Shop", methods)]
TAGS = (("tag", "a"), ("tag", "b"))

server = grpc.server(ThreadPoolExecutor(2), handlers=handlers)
port = server.add_insecure_port("127.0.0.1:0")
server.start()
with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
    print(channel.unary_unary("/Shop/tags")(b"", metadata=TAGS))
    print(channel.unary_unary("/Shop/rejects").future(b"").exception().code())
    call = channel.unary_stream("/Shop/generates")(b"")
    print(list(call), call.code())
    call = channel.unary_stream("/Shop/endless")(b"")
    print(next(call), call.cancel())
server.stop(None).wait()

async def main():
    server = grpc.aio.server(ThreadPoolExecutor(1), handlers=handlers)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        print(await channel.unary_unary("/Shop/tags")(b"", metadata=TAGS))
        for name in ("generates", "yields", "writes"):
            call = channel.unary_stream(f"/Shop/{name}")(b"")
            print([each async for each in call], await call.code())
        call = channel.stream_unary("/Shop/joins")(timeout=60)
        await call.write(b"a")
        await call.done_writing()
        print(await call)
        call = channel.stream_stream("/Shop/echoes")(timeout=60)
        await call.write(b"a")
        print(await call.read(), await call.read())
    await server.stop(None)
asyncio.run(main())
"""

# librdkafka has a broker for tests.
KAFKA = """
import confluent_kafka
cluster = confluent_kafka.Producer({"test.mock.num.brokers": 1})
[broker] = cluster.list_topics("orders").brokers.values()
address = f"{broker.host}:{broker.port}"
"""

PROGRAMS = {
    "grpc": GRPC,
    "confluent-kafka": KAFKA
    + """
producer = confluent_kafka.Producer(**{"bootstrap.servers": address})
producer.produce("orders", b"a", b"key", 0)
producer.produce(topic="orders", value=b"b", partition=0, headers={"tag": "x"})
producer.produce("orders", b"c", partition=0, headers=None)
print(producer.flush())
consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": "shop"})
consumer.assign([confluent_kafka.TopicPartition("orders", 0, 0)])
print(consumer.poll(60).value(), [each.value() for each in consumer.consume(2, 60)])
consumer.close()
""",
    "kafka-python": KAFKA
    + """
import kafka
options = {"bootstrap_servers": address, "api_version": (2, 1)}
producer = kafka.KafkaProducer(**options)
print(producer.send("orders", b"a", partition=0).get(60).offset)
print(producer.send(topic="orders", value=b"b", partition=0, headers=None).get(60).offset)
consumer = kafka.KafkaConsumer(**options)
consumer.assign([partition := kafka.TopicPartition("orders", 0)])
consumer.seek(partition, 0)
print(next(consumer).value)
""",
    "aiokafka": KAFKA
    + """
import aiokafka, asyncio
async def main():
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=address) as producer:
        for key in (None, b"\\xff"):
            print((await producer.send_and_wait("orders", b"a", key, 0)).offset)
    async with aiokafka.AIOKafkaConsumer(bootstrap_servers=address) as consumer:
        consumer.assign([partition := aiokafka.TopicPartition("orders", 0)])
        consumer.seek(partition, 0)
        print((await consumer.getone()).value, (await anext(consumer)).key)
asyncio.run(main())
""",
    "pika": """
import os, pika
with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
    channel = connection.channel()
    queue = channel.queue_declare("", exclusive=True).method.queue
    channel.basic_publish("", queue, b"a")
    def receive(channel, method, properties, body):
        print(body)
        channel.stop_consuming()
    channel.basic_consume(queue, receive, auto_ack=True)
    channel.start_consuming()
    channel.basic_publish(exchange="", routing_key=queue, body=b"b")
    print(next(channel.consume(queue, auto_ack=True))[2], channel.cancel())
""",
    "aio-pika": """
import aio_pika, asyncio, os
async def main():
    async with await aio_pika.connect_robust(os.environ["AMQP_URL"]) as connection:
        channel = await connection.channel()
        queue, received = await channel.declare_queue(exclusive=True), asyncio.Queue()
        tag = await queue.consume(received.put, no_ack=True)
        await channel.default_exchange.publish(aio_pika.Message(b"a"), queue.name)
        print((await received.get()).body)
        await queue.cancel(tag)
        await channel.default_exchange.publish(aio_pika.Message(b"b"), routing_key=queue.name)
        async with queue.iterator(no_ack=True) as messages:
            print((await anext(messages)).body)
asyncio.run(main())
""",
    "botocore": HTTP_SERVER
    + """
import botocore.session
client = botocore.session.get_session().create_client(
    "s3", "eu-west-1", endpoint_url=url, aws_access_key_id="a", aws_secret_access_key="b"
)
print(client.get_object(Bucket="shop", Key="cart")["Body"].read())
try:
    client.delete_bucket(Bucket="shop")
except client.exceptions.ClientError as error:
    print(error)
""",
    "genai-openai": HTTP_SERVER
    + """
import json, openai
def complete(self):
    is_stream = json.loads(self.rfile.read(int(self.headers["Content-Length"]))).get("stream")
    message = {"role": "assistant", "content": "hello"}
    choice = {"index": 0, "finish_reason": "stop", "delta" if is_stream else "message": message}
    body = json.dumps({"id": "1", "model": "m", "choices": [choice]})
    self.send_response(200)
    self.send_header("Content-Type", "text/event-stream" if is_stream else "application/json")
    self.end_headers()
    self.wfile.write((f"data: {body}\\n\\ndata: [DONE]\\n\\n" if is_stream else body).encode())
Page.do_POST = complete
chat = openai.OpenAI(base_url=url, api_key="none").chat.completions
request = {"model": "m", "messages": [{"role": "user", "content": "hi"}]}
print(chat.create(**request), chat.with_raw_response.create(**request).parse())
with chat.create(**request, stream=True) as stream:
    print(isinstance(stream, openai.Stream), stream.response.status_code, list(stream))
""",
    "pymemcache": """
import pymemcache, socket, threading
listener = socket.create_server(("127.0.0.1", 0))
def serve():
    connection, _ = listener.accept()
    while connection.recv(4096):
        connection.sendall(b"VALUE cart 0 1\\r\\n7\\r\\nEND\\r\\n")
threading.Thread(target=serve, daemon=True).start()
client = pymemcache.Client(listener.getsockname())
print(client.get("cart"), client.get(key=b"cart"), client.get_many(["cart"]))
""",
    "remoulade": """
import remoulade
from remoulade.brokers.stub import StubBroker
remoulade.set_broker(broker := StubBroker())
@remoulade.actor(max_retries=0)
def charge(amount, currency):
    print(currency, 10 // amount)
remoulade.declare_actors([charge])
for amount in 5, 0:
    charge.send(amount, currency="EUR")
(worker := remoulade.Worker(broker, worker_threads=1)).start()
broker.join(charge.queue_name)
worker.stop()
print(len(broker.dead_letters))
""",
    "sqlalchemy": """
import sqlalchemy
with sqlalchemy.create_engine("sqlite://").begin() as connection:
    print(connection.execute(sqlalchemy.text("SELECT :n"), {"n": 1}).all())
    try:
        connection.exec_driver_sql("SELECT * FROM missing")
    except sqlalchemy.exc.OperationalError as error:
        print(error.orig)
""",
}
