// @ts-check
// The users and tenants that an incident affected most.

/** @import { Affected, AffectedGroup, Incident } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { number, plural } from "../base/format.js";
import { card } from "../base/page.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { link } from "../home/lists.js";

/** @param {Incident} incident */
export function affectedCards({ affected, outcome = "failed" }) {
  if (!affected) return h("div", { hidden: true });
  const { users, tenants } = affected;
  return h(
    "div",
    { class: "cards" },
    users && groupCard("user", users, affected, outcome),
    tenants && groupCard("tenant", tenants, affected, outcome),
  );
}

/**
 * @param {string} noun
 * @param {AffectedGroup} group
 * @param {Affected} affected
 * @param {string} outcome
 */
function groupCard(noun, group, { startUnixSeconds, endUnixSeconds }, outcome) {
  const { count, precision, attribute, identifiedRequests, mostAffected } = group;
  const isExact = precision === "exact";
  const range = { startMs: startUnixSeconds * 1000, endMs: endUnixSeconds * 1000, lookback: "" };
  const heads = [attribute, "Affected", outcome[0].toUpperCase() + outcome.slice(1)].map(
    (title, at) => h("th", { scope: "col", class: at > 0 && "n" }, title),
  );
  const rows = mostAffected.map(({ id, affected, failed, traces }) =>
    h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        link(buildUrl("/search", { traceql: traces, ...rangeParams(range) }), untrustedText(id)),
      ),
      h("td", { class: "n" }, number(affected)),
      h("td", { class: "n" }, number(failed)),
    ),
  );
  const notes = [
    count > rows.length && `The ${number(rows.length)} with the most affected requests.`,
    !isExact && `Only ${plural(identifiedRequests, "request")} could be attributed to a ${noun}.`,
  ].filter(Boolean);
  return card(
    `${isExact ? "" : "At least "}${plural(count, `affected ${noun}`)}`,
    null,
    h(
      "div",
      { class: "scroll incident-operations", tabindex: 0 },
      h("table", { class: "data" }, h("thead", {}, h("tr", {}, ...heads)), h("tbody", {}, ...rows)),
    ),
    notes.length ? h("p", { class: "hint" }, notes.join(" ")) : null,
  );
}
