// @ts-check
// The top of an incident's page: what happened, who was affected, where, why, and what to open next.

/** @import { BriefLine, ConcurrentChanges, Incident } from "../../responses.js" */
/** @import { Child } from "../base/dom.js" */
/** @import { Example } from "./examples.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { escapeName } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { serviceUrl, viewParams } from "../services/urls.js";
import { concurrentClues, gapClues } from "./clues.js";
import { exampleLinks } from "./examples.js";
import { rangeAround, severityOf } from "./model.js";
import { evidenceLine } from "./reasons.js";
import { impactLink } from "./requests.js";

/** More lines would push the next steps off the first screen. */
const MAX_UNFOLDED = 2;

/**
 * @param {Incident} incident
 * @param {(Example | null)[]} examples Empty while they load.
 * @param {ConcurrentChanges | null} changes
 * @param {Incident[]} overlaps
 */
export function briefCard(incident, examples, changes, overlaps) {
  const { what = [], who = [], where = [], why = [], advice = "" } = incident.brief ?? {};
  const lines = (/** @type {BriefLine[]} */ part) =>
    folded(part.map((line) => statement(line, incident)));
  const clues = (/** @type {string[]} */ texts) => lines(texts.map((text) => ({ text })));
  const span = examples[0]?.trace.bySpanId.get(examples[0].spanId);
  const [traces, views] = [exampleLinks(incident, examples), viewLinks(incident)];
  // The first link is the prominent one.
  const links =
    incident.symptom === "logging_errors" ? [...views, ...traces] : [...traces, ...views];
  const impact = who.length ? impactLink(incident) : null;
  const steps = [...lines([{ text: advice }]), h("p", { class: "next-steps" }, ...links)];
  return h(
    "section",
    { class: "card brief", "aria-label": "Brief" },
    row("What happened", lines(what)),
    row("Impact", [...lines(who), ...(impact ? [impact] : [])]),
    row("Where", [pathList(incident), ...lines(where), ...clues(gapClues(incident, span))]),
    row("Why", lines(why), "brief-why"),
    row("Meanwhile", [
      ...folded(overlaps.map(overlapLine)),
      ...clues(concurrentClues(incident, changes)),
    ]),
    incident.status !== "withdrawn" && row("Next", steps),
  );
}

/**
 * @param {string} title
 * @param {Child[]} content
 * @param {string} [className]
 */
function row(title, content, className) {
  if (!content.length) return null;
  return h("div", { class: className }, h("h2", {}, title), h("div", {}, ...content));
}

/** @param {Incident} incident */
function overlapLine({ id, title = "" }) {
  return h(
    "p",
    {},
    "An overlapping incident has a known reason: ",
    link(`/incidents/${id}`, h("bdi", {}, escapeName(title))),
  );
}

/** @param {HTMLElement[]} lines */
function folded(lines) {
  const rest = lines.slice(MAX_UNFOLDED);
  if (!rest.length) return lines;
  const summary = h("summary", { class: "hint" }, `${rest.length} more`);
  return [...lines.slice(0, MAX_UNFOLDED), h("details", {}, summary, ...rest)];
}

/**
 * @param {BriefLine} line
 * @param {Incident} incident
 */
function statement({ text, reason, location }, { reasons = [] }) {
  const proof = reason !== undefined && reasons[reason];
  return h(
    "div",
    { class: proof && "proven", "data-testid": proof && "reason" },
    h("p", {}, h("bdi", {}, escapeName(text))),
    location && h("p", { class: "thrown-at mono" }, "at ", h("bdi", {}, escapeName(location))),
    proof && evidenceLine(proof),
  );
}

/** @param {Incident} incident */
function pathList(incident) {
  const { causes, operations, mechanism } = incident;
  // The callees of a stalled process only appear to be slow.
  const first =
    mechanism?.kind === "stalled_caller"
      ? incident.path.findIndex((node) => node.name === causes[0].name)
      : 0;
  const path = incident.path.slice(Math.max(0, first));
  const services = new Set([
    ...causes.filter(({ kind }) => kind === "service").map(({ name }) => name),
    ...operations.map(({ service }) => service),
  ]);
  const name = (/** @type {string} */ text) =>
    services.has(text)
      ? link(serviceUrl({ service: text }, rangeAround(incident)), untrustedText(text))
      : untrustedText(text);
  // A stopped consumer is on no path.
  const nodes = path.some((node) => node.name === causes[0].name)
    ? path
    : [{ name: causes[0].name, operation: "" }, ...path];
  return h(
    "ol",
    {
      class: `incident-path ${severityOf(incident)}`,
      "aria-label": "Path from the cause to the entry point",
    },
    ...nodes.map((node) =>
      h(
        "li",
        { class: node.name === causes[0].name && "cause" },
        h("span", {}, name(node.name), node.operation && untrustedName(node.operation, "hint")),
      ),
    ),
  );
}

/**
 * Link to the views that have more on an incident of this kind.
 *
 * @param {Incident} incident
 */
function viewLinks(incident) {
  if (incident.spansExpired) return [];
  const { causes, mechanism, effect, symptom, failedRequests } = incident;
  const { name, kind } = causes[0];
  /** @type {(label: string, path: string, params?: Record<string, string>) => HTMLElement} */
  const view = (label, path, params) =>
    link(buildUrl(path, { ...params, ...viewParams(rangeAround(incident)) }), label);
  const isRelease = mechanism?.kind === "deployment" && kind === "service";
  const isDatabase = kind === "dependency" && name.includes("://");
  return [
    isRelease && view("Compare versions", "/service", { name, compare: "versions" }),
    failedRequests > 0 && symptom === "failing" && view("View errors", "/errors"),
    mechanism?.kind === "stalled_caller" &&
      view("View metrics", "/service-metrics", { service: name }),
    isDatabase && effect !== "failing" && view("View queries", "/queries"),
    symptom === "logging_errors" && view("View all logs", "/logs", { service: name }),
  ];
}
