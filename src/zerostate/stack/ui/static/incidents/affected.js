// @ts-check
// The users and tenants that an incident affected.

/** @import { Affected, AffectedGroup, AffectedIdentity, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { number, plural } from "../base/format.js";
import { card } from "../base/page.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { link } from "../home/lists.js";

const PRECISIONS = { exact: "", estimated: "About ", lower_bound: "At least " };

/**
 * @param {Page} page
 * @param {Incident} incident
 */
export function affectedCards(page, incident) {
  const { affected } = incident;
  if (!affected) return h("div", { hidden: true });
  const { users, tenants } = affected;
  return h(
    "div",
    { class: "cards" },
    users && groupCard(page, "user", users, { ...incident, affected }),
    tenants && groupCard(page, "tenant", tenants, { ...incident, affected }),
  );
}

/**
 * @param {AffectedIdentity} identity
 * @param {Affected} affected
 */
function identityRow(identity, { startUnixSeconds, endUnixSeconds }) {
  const { id, affected, failed, traces, failedTraces } = identity;
  const range = { startMs: startUnixSeconds * 1000, endMs: endUnixSeconds * 1000, lookback: "" };
  const urlOf = (/** @type {string} */ traceql) =>
    buildUrl("/search", { traceql, limit: 2 * affected, ...rangeParams(range) });
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, link(urlOf(traces), untrustedText(id))),
    h("td", { class: "n" }, number(affected)),
    h(
      "td",
      { class: "n" },
      failedTraces ? link(urlOf(failedTraces), number(failed)) : number(failed),
    ),
  );
}

/**
 * @param {Page} page
 * @param {string} noun
 * @param {AffectedGroup} group
 * @param {Incident & {affected: Affected}} incident
 */
function groupCard(page, noun, group, { id, affected, outcome = "failed" }) {
  const { count, precision, attribute, identifiedRequests, mostAffected } = group;
  const url = `/api/zs/incidents/${id}/affected/${noun}s`;
  const heads = [attribute, "Affected", outcome[0].toUpperCase() + outcome.slice(1)].map(
    (title, at) => h("th", { scope: "col", class: at > 0 && "n" }, title),
  );
  const body = h("tbody", {}, ...mostAffected.map((each) => identityRow(each, affected)));
  const problem = h("span", { role: "alert" });
  const showMore = async () => {
    more.toggleAttribute("disabled", true);
    try {
      /** @type {AffectedGroup} */
      const next = await getJson(buildUrl(url, { offset: body.childElementCount }), page.signal);
      body.append(...next.mostAffected.map((each) => identityRow(each, affected)));
      more.hidden = body.childElementCount >= next.count;
      problem.textContent = "";
    } catch (error) {
      problem.textContent = error instanceof Error ? error.message : String(error);
    }
    more.toggleAttribute("disabled", false);
  };
  const more = h(
    "button",
    { type: "button", hidden: count <= mostAffected.length, onclick: showMore },
    `Show more ${noun}s`,
  );
  const download = h("a", { href: `${url}/csv`, download: true }, "Download all as CSV");
  const note = `Only ${plural(identifiedRequests, "request")} could be attributed to a ${noun}.`;
  return card(
    `${PRECISIONS[precision]}${plural(count, `affected ${noun}`)}`,
    null,
    h(
      "div",
      { class: "scroll incident-operations", tabindex: 0 },
      h("table", { class: "data" }, h("thead", {}, h("tr", {}, ...heads)), body),
    ),
    h("p", {}, more, " ", download, " ", problem),
    precision === "lower_bound" ? h("p", { class: "hint" }, note) : null,
  );
}
