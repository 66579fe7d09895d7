import amqp from "amqplib";
import { logger } from "./logger";

let opening;

export function getChannel() {
  opening ??= amqp.connect(process.env.AMQP_URL).then((connection) => connection.createChannel());
  return opening;
}

function deliver(number) {
  if (number % 4 === 0) throw new Error(`mailbox ${number} is full`);
}

export async function startConsumer() {
  const channel = await getChannel();
  await channel.consume("emails", (message) => {
    try {
      deliver(Number(message.content));
      channel.ack(message);
    } catch (error) {
      logger.error(error);
      channel.reject(message, false);
    }
  });
}
