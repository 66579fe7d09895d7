// The storefront: an Express gateway in front of the orders service.
"use strict";

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const express = require("express");
const log = require("pino")();

const { ORDERS_URL, PORT, SETTINGS_DIR } = process.env;

// The fault laboratory changes settings while the process runs, one per file.
function setting(name, fallback = "0") {
  const path = `${SETTINGS_DIR}/${name}`;
  return SETTINGS_DIR && fs.existsSync(path) ? fs.readFileSync(path, "utf8") : fallback;
}

let requestCount = 0;

function nextUpstream() {
  const upstreams = setting("upstreams", ORDERS_URL).split(" ");
  return upstreams[requestCount++ % upstreams.length];
}

async function forward(request, response) {
  const path = request.originalUrl;
  const delayMs = Number(setting("delay_ms"));
  if (delayMs) await sleep(delayMs);
  if (Math.random() * 100 < Number(setting("error_percent"))) {
    log.error({ path }, "session has no cart");
    response.sendStatus(500);
    return;
  }
  try {
    const upstream = await fetch(nextUpstream() + path, {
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

function product(request, response) {
  // Blocks the event loop, like synchronous I/O.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(setting("block_ms")));
  return forward(request, response);
}

function checkout(request, response) {
  log.info({ customer: request.get("x-customer") }, "checkout started");
  return forward(request, response);
}

const app = express();
app.get("/products/:id", product);
app.get("/orders", forward);
app.get("/invoice", forward);
app.get("/report", forward);
app.post("/checkout", checkout);
app.post("/refund", forward);
app.listen(PORT, "127.0.0.1", () => log.info("storefront listening"));
