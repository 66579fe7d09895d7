// @ts-check
// Incidents, as the Overview, their history and a service list them.

/** @import { Incident, Incidents, RankedFinding } from "../../responses.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { exampleMark } from "../base/example_data.js";
import { escapeName, number, plural } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { findingList } from "../findings/findings.js";
import { STATUSES, clockPeriod, periodText, severityOf } from "./model.js";

const MAX_LISTED = 8;

/**
 * @param {{startMs: number, endMs: number, environment?: string}} range
 * @param {AbortSignal} signal
 * @param {string} [service]
 * @returns {Promise<Incidents>}
 */
export function getIncidents({ startMs, endMs, environment }, signal, service) {
  return getJson(
    buildUrl("/api/zs/incidents", {
      start: Math.floor(startMs) * 1000,
      end: Math.ceil(endMs) * 1000,
      environment,
      service,
    }),
    signal,
  );
}

/**
 * Render the reason why a list of incidents may be incomplete, if there is one.
 *
 * @param {string} text
 */
export function incidentNotice(text) {
  return text
    ? [
        h(
          "p",
          { class: "incident-notice", "data-testid": "incident-notice" },
          h("bdi", {}, escapeName(text)),
        ),
      ]
    : [];
}

/**
 * @param {Incident[]} incidents
 * @param {Promise<RankedFinding[]>} findings Each is folded into the incident that explains it. Never rejects.
 * @param {boolean} hasEnvironment Whether to name the environment of each incident.
 */
export function incidentList(incidents, findings, hasEnvironment) {
  const row = (/** @type {Incident} */ incident) => {
    const item = incidentRow(incident, hasEnvironment);
    void findings.then((all) => {
      const own = all.filter(({ incidentId }) => incidentId === incident.id);
      if (own.length)
        item.append(
          h(
            "details",
            {},
            h("summary", {}, plural(own.length, "finding")),
            ...findingList(own, own.length),
          ),
        );
    });
    return item;
  };
  const list = (/** @type {Incident[]} */ part) =>
    h("ul", { class: "incidents" }, ...part.map(row));
  const rest = incidents.slice(MAX_LISTED);
  return [
    list(incidents.slice(0, MAX_LISTED)),
    ...(rest.length
      ? [
          h(
            "details",
            { class: "hint" },
            h("summary", {}, plural(rest.length, "more incident")),
            list(rest),
          ),
        ]
      : []),
  ];
}

/**
 * @param {Incident} incident
 * @param {boolean} hasEnvironment
 * @param {Incident[]} [recurrences]
 * @returns {HTMLElement}
 */
export function incidentRow(incident, hasEnvironment, recurrences = []) {
  const {
    id,
    status,
    title = "",
    environment,
    acknowledgement,
    hold,
    brief,
    episodes = [],
  } = incident;
  const gist = brief?.why.find(({ reason }) => reason !== undefined) ?? brief?.what[0];
  const others = recurrences.map((each) => incidentRow(each, false));
  const [label, explanation] = STATUSES[status];
  return h(
    "li",
    { class: severityOf(incident), "data-testid": "incident", "data-status": status },
    h("time", { title: status !== "ongoing" && periodText(incident) }, clockPeriod(incident)),
    h(
      "p",
      {},
      status !== "recovered" &&
        status !== "ongoing" &&
        h("span", { class: "mark warn", title: explanation }, label),
      exampleMark([incident]) ||
        (hasEnvironment &&
          environment &&
          h("bdi", { class: "mark quiet" }, escapeName(environment))),
      h("a", { href: `/incidents/${id}`, "data-nav": true }, h("bdi", {}, escapeName(title))),
      minorMark(incident),
      impactMark(incident),
      episodes.length > 1 && h("span", { class: "mark quiet" }, plural(episodes.length, "episode")),
      acknowledgement && h("span", { class: "mark quiet" }, "acknowledged"),
      hold?.active &&
        h("span", { class: "mark quiet", title: escapeName(hold.reason) }, "notification withheld"),
      h("bdi", { class: "hint" }, escapeName(gist?.text ?? "")),
    ),
    others.length > 0 &&
      h(
        "details",
        { "data-testid": "recurrences" },
        h("summary", {}, plural(others.length, "earlier occurrence")),
        h("ul", { class: "incidents" }, ...others),
      ),
  );
}

/** @param {Incident} incident */
export function minorMark({ minor }) {
  const title = "Nothing failed, and requests were only moderately slower.";
  return Boolean(minor) && h("span", { class: "mark quiet", title }, "minor");
}

/** @param {Incident} incident */
function impactMark(incident) {
  const {
    affectedRequests,
    failedRequests,
    estimated,
    effect,
    series,
    outcome = "failed",
  } = incident;
  const others = affectedRequests - failedRequests;
  const state =
    series.signal === "queue_wait"
      ? "delayed"
      : ["slow", "more_calls"].includes(effect)
        ? "slow"
        : failedRequests
          ? "more affected"
          : "affected";
  const parts = [
    failedRequests && `${number(failedRequests)} ${outcome}`,
    others && `${number(others)} ${state}`,
  ].filter(Boolean);
  return (
    parts.length > 0 &&
    h(
      "span",
      {
        class: `mark ${severityOf(incident)}`,
        title: "Each request counts once, however often it was retried.",
      },
      estimated && "≈ ",
      parts.join(", "),
    )
  );
}
