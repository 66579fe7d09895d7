// @ts-check
// Incidents, as the Overview and a service list them.

/** @import { Incident, Incidents, RankedFinding } from "../../responses.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { escapeName, plural } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { findingList } from "../findings/findings.js";
import { STATUSES, clockTime, periodOf, periodText, severityOf } from "./model.js";

const MAX_LISTED = 8;

/**
 * @param {{startMs: number, endMs: number, environment?: string}} range
 * @param {AbortSignal} signal
 * @param {string} [service]
 * @returns {Promise<Incidents>}
 */
export function getIncidents({ startMs, endMs, environment }, signal, service) {
  return getJson(buildUrl("/api/zs/incidents", { start: Math.floor(startMs) * 1000, end: Math.ceil(endMs) * 1000, environment, service }), signal);
}

/**
 * Render the reason why a list of incidents may be incomplete, if there is one.
 *
 * @param {string} text
 */
export function incidentNotice(text) {
  return text ? [h("p", { class: "incident-notice", "data-testid": "incident-notice" }, h("bdi", {}, escapeName(text)))] : [];
}

/**
 * @param {Incident[]} incidents
 * @param {Promise<RankedFinding[]>} findings Each is folded into the incident that explains it. Never rejects.
 * @param {boolean} hasEnvironment Whether to name the environment of each incident.
 */
export function incidentList(incidents, findings, hasEnvironment) {
  const list = (/** @type {Incident[]} */ part) => h("ul", { class: "incidents" }, ...part.map((incident) => row(incident, findings, hasEnvironment)));
  const rest = incidents.slice(MAX_LISTED);
  return [list(incidents.slice(0, MAX_LISTED)), ...(rest.length ? [h("details", { class: "hint" }, h("summary", {}, plural(rest.length, "more incident")), list(rest))] : [])];
}

/**
 * @param {Incident} incident
 * @param {Promise<RankedFinding[]>} findings
 * @param {boolean} hasEnvironment
 */
function row(incident, findings, hasEnvironment) {
  const { id, status, summary, environment } = incident;
  const { startMs, endMs } = periodOf(incident);
  const [label, title] = STATUSES[status];
  const times = status === "ongoing" ? `since ${clockTime(startMs)}` : [clockTime(startMs), ...(clockTime(startMs) === clockTime(endMs) ? [] : [clockTime(endMs, startMs)])].join("–");
  const item = h(
    "li",
    { class: severityOf(incident), "data-testid": "incident", "data-status": status },
    h("time", { title: status !== "ongoing" && periodText(incident) }, times),
    h(
      "p",
      {},
      status !== "recovered" && status !== "ongoing" && h("span", { class: "mark warn", title }, label),
      hasEnvironment && environment && h("bdi", { class: "mark quiet" }, escapeName(environment)),
      h("a", { href: `/incidents/${id}`, "data-nav": true }, h("bdi", {}, escapeName(summary))),
    ),
  );
  void findings.then((all) => {
    const own = all.filter(({ incidentId }) => incidentId === id);
    if (own.length) item.append(h("details", {}, h("summary", {}, plural(own.length, "finding")), ...findingList(own, own.length)));
  });
  return item;
}
