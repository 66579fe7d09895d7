const { setTimeout: sleep } = require("node:timers/promises");
const { FastifyOtelInstrumentation } = require("@fastify/otel");
const fastify = require("fastify");
const shop = require("./shop");

function handleError(error, request, reply) {
  if (error instanceof shop.ReportError) {
    request.log.error(error);
    reply.code(503).send();
  } else if (error.name === "TimeoutError") {
    reply.code(504).send();
  } else {
    throw error;
  }
}

async function main() {
  const channel = await shop.startConsumer();
  const app = fastify({ logger: true });
  await app.register(new FastifyOtelInstrumentation().plugin());
  app.setErrorHandler(handleError);

  app.get("/items/:id", async (request) => shop.getItem(request.params.id));
  app.get("/orders", async () => shop.listOrders());
  app.get("/health", async () => "ok");
  app.post("/pay", async (request) => shop.pay(request.query.order));
  app.get("/report", async () => shop.getReport());
  app.get("/rates", async () => shop.getRates());
  app.get("/slow", async () => sleep(1000, "done"));
  app.post("/emails", async (request, reply) => {
    channel.sendToQueue("emails", Buffer.from(request.query.number));
    return reply.code(202).send();
  });

  await app.listen({ host: "127.0.0.1", port: process.env.PORT });
}

main();
