// @ts-check
// How a task's price came about.

/** @import { Task } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { groupDigits } from "./labels.js";

/** @param {Task} task */
export function priceCard({ price, priceParts, receipt }) {
  if (!price || !priceParts || !receipt) return null;
  const { base, fuel, aboveCap } = priceParts;
  const rows = [row("Base price", "", groupDigits(base))];
  if (fuel) {
    const terms = `${groupDigits(fuel.fuel)} units at ${groupDigits(fuel.perGigafuel)} per billion`;
    rows.push(row("Fuel", terms, groupDigits(fuel.amount)));
  }
  if (aboveCap !== "0")
    rows.push(row("Cap", "the part above max_total", `−${groupDigits(aboveCap)}`));
  rows.push(row("Price", "", h("strong", {}, groupDigits(price))));
  const failure = h(
    "p",
    { class: "hint" },
    "The task failed, but its manifest sets ",
    h("code", {}, "price.on_failure.", untrustedText(receipt.outcome)),
    " to ",
    h("code", {}, fuel ? "metered" : "base"),
    ".",
    fuel?.isLimit && " This failure bills the whole fuel limit.",
  );
  return h(
    "section",
    { class: "card", "data-testid": "price" },
    h("h2", {}, "Price"),
    h("table", { class: "data task-price" }, h("tbody", {}, ...rows)),
    receipt.outcome !== "ok" && failure,
  );
}

/**
 * @param {string} name
 * @param {string} detail
 * @param {string | Node} amount
 */
function row(name, detail, amount) {
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, name, " ", h("small", {}, detail)),
    h("td", { class: "n" }, amount),
  );
}
