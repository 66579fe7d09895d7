// The logic that the Express and Fastify servers share.
const amqp = require("amqplib");
const { Pool } = require("pg");
const logger = require("pino")();

const pool = new Pool({ connectionTimeoutMillis: 2000 });
pool.on("error", (error) => logger.warn(error.message));

class ReportError extends Error {}

async function getItem(id) {
  const { rows } = await pool.query("SELECT name FROM items WHERE id = $1", [id]);
  return rows[0];
}

async function listOrders() {
  const { rows } = await pool.query("SELECT id, item_id FROM orders");
  for (const order of rows) {
    order.item = await getItem(order.item_id);
  }
  return rows;
}

function pay(order) {
  throw new Error(`card declined for order ${order}`);
}

function getReport() {
  throw new ReportError("report store is unavailable");
}

async function getRates() {
  const response = await fetch(process.env.RATES_URL, { signal: AbortSignal.timeout(1000) });
  return response.json();
}

function deliver(number) {
  if (number % 4 === 0) throw new Error(`mailbox ${number} is full`);
}

async function startConsumer() {
  const connection = await amqp.connect(process.env.AMQP_URL);
  const channel = await connection.createChannel();
  await channel.consume("emails", (message) => {
    try {
      deliver(Number(message.content));
      channel.ack(message);
    } catch (error) {
      logger.error(error);
      channel.reject(message, false);
    }
  });
  return channel;
}

module.exports = {
  ReportError,
  getItem,
  getRates,
  getReport,
  listOrders,
  logger,
  pay,
  startConsumer,
};
