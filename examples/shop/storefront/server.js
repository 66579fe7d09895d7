// The storefront: an Express gateway in front of the orders service.
"use strict";

const express = require("express");
const log = require("pino")();

const { ORDERS_URL, PORT } = process.env;

async function forward(request, response) {
  const path = request.originalUrl;
  try {
    const upstream = await fetch(ORDERS_URL + path, {
      method: request.method,
      headers: { "x-customer": request.get("x-customer") ?? "anonymous" },
    });
    const body = await upstream.text();
    if (upstream.status < 500) {
      response.status(upstream.status).type("json").send(body);
      return;
    }
    log.error({ status: upstream.status, path }, "orders service failed");
    response.sendStatus(502);
  } catch (error) {
    log.error({ err: error, path }, "orders service unreachable");
    response.sendStatus(503);
  }
}

function checkout(request, response) {
  log.info({ customer: request.get("x-customer") }, "checkout started");
  return forward(request, response);
}

const app = express();
app.get("/products/:id", forward);
app.get("/orders", forward);
app.get("/report", forward);
app.post("/checkout", checkout);
app.post("/refund", forward);
app.listen(PORT, "127.0.0.1", () => log.info("storefront listening"));
