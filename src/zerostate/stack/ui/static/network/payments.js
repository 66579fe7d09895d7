// @ts-check
// What each peer has paid and earned in the time range.

/** @import { NetworkPayments } from "../../responses.js" */
import { h } from "../base/dom.js";
import { peerName } from "../base/peers.js";
import { dataTable } from "../tasks/jobs.js";
import { groupDigits } from "../tasks/labels.js";

const COLUMNS = [["Peer"], ["Paid", "n"], ["Earned", "n"]];

/** @param {NetworkPayments} payments */
export function paymentsCard({ peers, estimated, partial }) {
  const amount = (/** @type {string} */ digits) =>
    digits === "0" ? "–" : `${estimated ? "~" : ""}${groupDigits(digits)}`;
  const rows = peers.map((peer) =>
    h(
      "tr",
      {},
      h("th", { scope: "row" }, peerName(peer)),
      h("td", { class: "n", "data-label": "Paid" }, amount(peer.paid)),
      h("td", { class: "n", "data-label": "Earned" }, amount(peer.earned)),
    ),
  );
  const caveat = (/** @type {string} */ label, /** @type {string} */ text) =>
    h("p", {}, h("span", { class: "mark warn" }, label), " ", text);
  return h(
    "section",
    { class: "card", "data-testid": "payments" },
    h("h2", {}, "Payments ", h("small", {}, "countersigned in this time range")),
    estimated &&
      caveat("Estimate", "Some tasks were sampled, or the amounts are too large to add exactly."),
    partial &&
      caveat(
        "Partial",
        "The range has too many payments, or spans that name a payee are missing. The amounts are too low.",
      ),
    rows.length > 0 && dataTable(COLUMNS, rows, "peer-payments"),
    h(
      "p",
      { class: "hint" },
      "From the spans of the requesters that export to this stack. For a node's own records, run ",
      h("code", {}, "zerostate channel balance"),
      ".",
    ),
  );
}
