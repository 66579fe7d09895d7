const { setTimeout: sleep } = require("node:timers/promises");
const express = require("express");
const shop = require("./shop");

const app = express();

app.get("/items/:id", async (req, res) => res.json(await shop.getItem(req.params.id)));
app.get("/orders", async (req, res) => res.json(await shop.listOrders()));
app.get("/health", (req, res) => res.send("ok"));
app.post("/pay", (req, res) => res.json(shop.pay(req.query.order)));
app.get("/report", (req, res) => res.json(shop.getReport()));
app.get("/rates", async (req, res) => res.json(await shop.getRates()));
app.get("/slow", async (req, res) => res.send(await sleep(1000, "done")));
app.post("/emails", (req, res) => {
  app.locals.channel.sendToQueue("emails", Buffer.from(req.query.number));
  res.sendStatus(202);
});

app.use((error, req, res, next) => {
  if (error instanceof shop.ReportError) {
    shop.logger.error(error);
    res.sendStatus(503);
  } else if (error.name === "TimeoutError") {
    res.sendStatus(504);
  } else {
    next(error);
  }
});

shop.startConsumer().then((channel) => {
  app.locals.channel = channel;
  app.listen(process.env.PORT, "127.0.0.1");
});
