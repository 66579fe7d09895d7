// @ts-check
// Signed evidence for a task: receipt, payment and channel settlement.

/** @import { Task } from "../../responses.js" */
import { copyButton, h, untrustedText } from "../base/dom.js";
import { dateTime } from "../base/format.js";
import { shortPeer } from "../base/peers.js";
import { figureLabel, groupDigits } from "./labels.js";

/** Receipt fields that the verdict table omits, in display order. */
const RECEIPT_FIELDS = [
  "outcome",
  "exit_code",
  "trap",
  "engine_version",
  "started_unix_ns",
  "module_sha256",
  "input_sha256",
  "output_sha256",
  "sha256",
];

/** @param {Task} task */
export function receiptCard({ receipt }) {
  if (!receipt) return null;
  const title = h("h2", {}, "Receipt ", h("small", {}, "signed by the executor"));
  const rows = RECEIPT_FIELDS.filter((name) => receipt[name]).map((name) => {
    const value = receipt[name];
    if (name === "started_unix_ns") return row("Started", h("span", {}, dateTime(BigInt(value))));
    if (!name.endsWith("sha256")) return row(figureLabel(name), untrustedText(value));
    return hashRow(name === "sha256" ? "Receipt SHA-256" : figureLabel(name), value);
  });
  return h("section", { class: "card" }, title, h("dl", { class: "fields" }, ...rows.flat()));
}

/** @param {Task} task */
export function paymentCard({ payment, settlement }) {
  if (!payment && !settlement) return null;
  const title = h("h2", {}, "Payment ", h("small", {}, "signed by both peers"));
  return h(
    "section",
    { class: "card" },
    title,
    payment &&
      h(
        "dl",
        { class: "fields" },
        ...row("Amount", h("strong", {}, groupDigits(payment.amount))),
        ...row(
          "Channel total",
          h("span", {}, `${groupDigits(payment.paidInChannel)} of ${groupDigits(payment.deposit)}`),
        ),
        ...row("Nonce", h("span", {}, groupDigits(payment.nonce))),
        ...hashRow("Channel", payment.channelId),
      ),
    settlement
      ? h(
          "dl",
          { class: "fields" },
          ...row(
            "Settlement",
            h(
              "span",
              {},
              ...settlement.traceIds.flatMap((id, index) => [
                index ? ", " : "",
                h(
                  "a",
                  { href: `/trace/${id}`, "data-nav": true },
                  index ? "Counterparty trace" : "Settlement trace",
                ),
              ]),
            ),
          ),
          ...settlement.blocks.flatMap((block) => row("Block", untrustedText(block))),
          ...settlement.transactions.flatMap((tx) => hashRow("Transaction", tx)),
        )
      : h(
          "p",
          { class: "hint" },
          "The channel is still open. Its payments are settled on-chain later, in one batch.",
        ),
    settlement &&
      h(
        "p",
        { class: "hint" },
        "Settlement data is self-reported in spans. Run ",
        h("code", {}, "zerostate trace verify --chain URL"),
        " to verify it on-chain.",
      ),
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
  return row(
    name,
    h(
      "span",
      {},
      h("span", { class: "mono", title: value }, untrustedText(shown)),
      " ",
      copyButton(value, name),
    ),
  );
}
