// @ts-check
// What was signed about a task: its receipt, its payment, and the end of the channel.

/** @import { Task } from "./api.js" */
import { copyButton, h, outside } from "../base/dom.js";
import { dateTime } from "../base/format.js";
import { shortPeer } from "../base/peers.js";
import { figureLabel, grouped } from "./labels.js";

/** Fields of a receipt that the table above does not show, in this order. */
const RECEIPT_FIELDS = ["outcome", "exit_code", "trap", "engine_version", "started_unix_ns", "module_sha256", "input_sha256", "output_sha256", "sha256"];

/** @param {Task} task */
export function receiptCard({ receipt }) {
  const title = h("h2", {}, "Receipt ", h("small", {}, "signed by the executor"));
  if (!receipt) return h("section", { class: "card" }, title, h("p", { class: "hint" }, "No validly signed receipt is in the trace."));
  const rows = RECEIPT_FIELDS.filter((name) => receipt[name]).map((name) => {
    const value = receipt[name];
    if (name === "started_unix_ns") return row("Started", h("span", {}, dateTime(BigInt(value))));
    if (!name.endsWith("sha256")) return row(figureLabel(name), outside(value));
    return hashRow(name === "sha256" ? "SHA-256 of the receipt" : `SHA-256 of the ${name.split("_")[0]}`, value);
  });
  return h("section", { class: "card" }, title, h("dl", { class: "fields" }, ...rows.flat()));
}

/** @param {Task} task */
export function paymentCard({ payment, settlement, price }) {
  const title = h("h2", {}, "Payment ", h("small", {}, "signed by both peers"));
  const none = price === "0" ? "This task costs nothing." : "No validly signed payment is in the trace.";
  return h(
    "section",
    { class: "card" },
    title,
    payment
      ? h(
          "dl",
          { class: "fields" },
          ...row("Paid for this task", h("strong", {}, grouped(payment.amount))),
          ...row("Paid in the channel so far", h("span", {}, `${grouped(payment.paidInChannel)} of ${grouped(payment.deposit)}`)),
          ...row("State", h("span", {}, `number ${grouped(payment.nonce)}`)),
          ...hashRow("Channel", payment.channelId),
        )
      : h("p", { class: "hint" }, none),
    settlement
      ? h(
          "dl",
          { class: "fields" },
          ...row("Settled", h("span", {}, ...settlement.traceIds.flatMap((id, index) => [index ? ", " : "", h("a", { href: `/trace/${id}`, "data-nav": true }, index ? "the other side's trace" : "trace of the settlement")]))),
          ...settlement.blocks.flatMap((block) => row("Block", outside(block))),
          ...settlement.transactions.flatMap((tx) => hashRow("Transaction", tx)),
        )
      : payment && h("p", { class: "hint" }, "The channel is open: many tasks are settled on the blockchain at once, later."),
    settlement && h("p", { class: "hint" }, "The settlement is what spans claim; ", h("code", {}, "zerostate trace verify --chain URL"), " asks the blockchain."),
  );
}

/**
 * @param {string} name
 * @param {Node} value
 */
function row(name, value) {
  return [h("dt", {}, name), h("dd", {}, value)];
}

/**
 * @param {string} name
 * @param {string} value
 */
function hashRow(name, value) {
  const shown = value.length > 20 ? `${value.slice(0, 10)}${shortPeer(value)}` : value;
  return row(name, h("span", {}, h("span", { class: "mono", title: value }, outside(shown)), " ", copyButton(value, name)));
}
