"""The producer and the consumer of the queue `emails`."""

import logging
import os
import threading

import pika

logger = logging.getLogger(__name__)


class MailboxError(Exception):
    pass


def connect():
    return pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"]))


def publish(number):
    with connect() as connection:
        connection.channel().basic_publish("", "emails", str(number))


def deliver(number):
    if number % 4 == 0:
        raise MailboxError(f"mailbox {number} is full")


def on_message(channel, method, properties, body):
    # An exception that escapes would stop the consumer.
    try:
        deliver(int(body))
    except MailboxError:
        logger.exception("delivery failed")
        channel.basic_reject(method.delivery_tag, requeue=False)
    else:
        channel.basic_ack(method.delivery_tag)


def consume():
    channel = connect().channel()
    channel.basic_consume("emails", on_message)
    channel.start_consuming()


def start_consumer():
    threading.Thread(target=consume, daemon=True).start()
