// @ts-check
// The page of an incident: what happened, and the evidence.

/** @import { ConcurrentChanges, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError, getJson, getServices, postJson } from "../base/api.js";
import { microsUnit } from "../base/axis.js";
import { sparkline, timeChart } from "../base/chart.js";
import { serviceColours } from "../base/colours.js";
import { copyButton, displayName, h, notice, untrustedText } from "../base/dom.js";
import { duration, escapeName, number } from "../base/format.js";
import { cardUpdate, liveControl } from "../base/live.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { PREFIX, routePath } from "../base/prefix.js";
import { ofService, quoted, tracesWith } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { serviceUrl, viewParams } from "../services/urls.js";
import { getOutline } from "../trace/api.js";
import { buildTrace } from "../trace/model.js";
import { getIncidents } from "./list.js";
import { STATUSES, attributesText, axisOf, bandsOf, changeText, deploymentMarks, episodesOf, markdownOf, periodOf, periodText, rangeAround, severityOf, signalOf } from "./model.js";
import { reasonList } from "./reasons.js";
import { waterfall } from "./waterfall.js";

/** @param {Page} page */
export async function show(page) {
  setTitle("Incident");
  const url = `/api/zs/incidents/${routePath(page.url).split("/")[2]}`;
  /** @type {Incident} */
  let incident;
  try {
    incident = await getJson(url, page.signal);
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    page.view.replaceChildren(notice("empty", "Incident not found", h("p", {}, "It may have expired, or its spans may have been deleted. ", link("/", "Go to the overview"), ".")));
    return;
  }
  setTitle(`Incident: ${displayName(incident.causes[0].name)}`);
  /** @type {Promise<ConcurrentChanges>} */
  const changes = getJson(`${url}/changes`, page.signal);
  /** @type {ConcurrentChanges | null} */
  let loaded = null;
  changes.then((value) => (loaded = value)).catch(() => {});
  const parts = () => [headline(incident), reasonCard(incident), h("div", { class: "cards incident-cards" }, signalCard(page, incident), causeCard(incident))];
  const shown = parts();
  const reload = async () => {
    if (incident.status !== "ongoing") return null;
    incident = await getJson(url, page.signal);
    return cardUpdate(shown, parts());
  };
  // Without a clipboard, the button selects this element.
  const source = h("pre", { class: "visually-hidden", "aria-hidden": "true" });
  const markdown = () => (source.textContent = markdownOf(incident, loaded, location.origin + PREFIX));
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head incident-actions" },
      h("nav", { class: "service-path", "aria-label": "Breadcrumb" }, link(incident.status === "ongoing" ? "/" : buildUrl("/", viewParams(rangeAround(incident))), "Overview"), " / Incident"),
      incident.status === "ongoing" && liveControl(page, reload),
      source,
      isOpen(incident) && acceptControl(page, incident),
      copyButton(markdown, "as Markdown", "Copy as Markdown"),
    ),
    ...shown,
    traces(page, incident),
    asyncSection(page, changes, (result) => changeCards(incident, result), "cards incident-cards"),
  );
}

/** @param {Incident} incident */
const isOpen = ({ status }) => status === "ongoing" || status === "no_data";

/**
 * Render the button that accepts an incident. It needs a confirmation, because nothing undoes it.
 *
 * @param {Page} page
 * @param {Incident} incident
 */
function acceptControl(page, { id }) {
  const message = h("span", { role: "status" });
  const confirming = (/** @type {boolean} */ isConfirming) => {
    [start.hidden, confirm.hidden, cancel.hidden] = [isConfirming, !isConfirming, !isConfirming];
    [message.className, message.textContent] = ["hint", isConfirming ? "This ends the incident, and the same behaviour is no longer reported." : ""];
    (isConfirming ? cancel : start).focus();
  };
  const accept = async () => {
    try {
      if (!isOpen(await postJson(`/api/zs/triage/incidents/${id}/accept`, page.signal))) return page.navigate(page.url.href);
      confirm.hidden = cancel.hidden = true;
      [message.className, message.textContent] = ["hint", "Accepted. The incident ends once the evaluation has caught up."];
    } catch (error) {
      [message.className, message.textContent] = ["field-error", error instanceof Error ? error.message : String(error)];
    }
  };
  const start = h("button", { type: "button", onclick: () => confirming(true) }, "Accept as normal");
  const confirm = h("button", { type: "button", hidden: true, onclick: () => void accept() }, "Accept");
  const cancel = h("button", { type: "button", hidden: true, onclick: () => confirming(false) }, "Cancel");
  return h("span", { class: "incident-accept" }, message, start, confirm, cancel);
}

/** @param {Incident} incident */
function headline(incident) {
  const { status, summary, environment } = incident;
  const [label, explanation] = STATUSES[status];
  const episodes = episodesOf(incident);
  const episodeLink = (/** @type {import("./model.js").Period} */ each) => link(buildUrl("/", viewParams(rangeAround({ ...incident, ...each }))), periodText(each));
  return h(
    "header",
    { class: "incident-head" },
    h("h1", {}, h("bdi", {}, escapeName(summary))),
    h("p", {}, h("span", { class: `mark ${status === "recovered" ? "good" : severityOf(incident)}` }, label), ` ${periodText(incident)}`, environment && `, in ${displayName(environment)}`, `. ${explanation}`),
    episodes.length > 1 && h("div", { class: "incident-episodes" }, `${number(episodes.length)} episodes:`, h("ol", {}, ...episodes.map((each) => h("li", {}, episodeLink(each))))),
  );
}

/**
 * Render the reasons. Without any, the element is hidden, so that a live update can replace it.
 *
 * @param {Incident} incident
 */
function reasonCard({ reasons = [] }) {
  return h("div", { class: "incident-reasons", hidden: !reasons.length }, card("Reasons", null, reasonList(reasons)));
}

/**
 * @param {Page} page
 * @param {Incident} incident
 */
function signalCard(page, incident) {
  const { series } = incident;
  const [label, format] = signalOf(series);
  if (series.values.every((value) => value === null)) return card(label, null, h("p", { class: "nothing" }, "No values are stored for this incident."));
  const { timesS, endS, skipped } = axisOf(incident);
  const shownRange = { startMs: timesS[0] * 1000, endMs: endS * 1000, environment: incident.environment };
  const caller = [series.service !== series.resource && series.service, series.operation].filter(Boolean).join(" ");
  const chart = timeChart({
    title: `${label}: ${displayName(series.resource)}`,
    timesS,
    endS,
    series: [{ label: displayName(caller || series.resource), values: series.values.slice(skipped), colour: series.unit === "failure_ratio" ? "--bad" : "--accent" }],
    format,
    unit: (top) => (series.unit === "seconds" ? { ...microsUnit(top * 1e6), size: microsUnit(top * 1e6).size / 1e6 } : undefined),
    heightPx: 210,
    periods: bandsOf(incident),
    deployments: getIncidents(shownRange, page.signal).then(({ deployments }) => deploymentMarks(deployments), () => []),
    onSelect: (startMs, endMs) => page.navigate(tracesWith({ startMs, endMs, lookback: "" }, ofService(series.service, incident.environment))),
  });
  return h("section", { class: "card" }, chart);
}

/** @param {Incident} incident */
function causeCard(incident) {
  const { causes, mechanism, path, operations, environment, estimated } = incident;
  const [around, during] = [rangeAround(incident), rangeAround(incident, 1000)];
  const services = new Set([...causes.filter(({ kind }) => kind === "service").map(({ name }) => name), ...operations.map(({ service }) => service)]);
  const name = (/** @type {string} */ text) => (services.has(text) ? link(serviceUrl({ service: text }, around), untrustedText(text)) : untrustedText(text));
  const count = (/** @type {number} */ value) => `${estimated ? "≈ " : ""}${number(value)}`;
  // A stopped consumer is on no path.
  const nodes = path.some((node) => node.name === causes[0].name) ? path : [{ name: causes[0].name, operation: "" }, ...path];
  const rows = operations.map(({ service, operation, affected, failed, requests }) => {
    const conditions = [ofService(service, environment), `name = ${quoted(operation)}`];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, untrustedText(operation), " ", untrustedText(service, "hint")),
      h("td", { class: "n" }, link(tracesWith(during, ...conditions), `${count(affected)} of ${count(requests)}`)),
      h("td", { class: "n" }, failed ? link(tracesWith(during, ...conditions, "status = error"), h("span", { class: "failed" }, count(failed))) : "0"),
    );
  });
  const head = h("tr", {}, ...["Operation", "Affected", "Failed"].map((title, at) => h("th", { scope: "col", class: at > 0 && "n" }, title)));
  return card(
    "Cause and impact",
    null,
    h("p", { class: "evidence" }, h("strong", {}, name(causes[0].name)), ": ", h("bdi", {}, escapeName(causes[0].evidence).replace(/([^.…])$/, "$1.")), " ", mechanism && h("bdi", {}, escapeName(mechanism.evidence))),
    h("ol", { class: "incident-path", "aria-label": "Path from the cause to the entry point" }, ...nodes.map((node) => h("li", { class: node.name === causes[0].name && "cause" }, h("span", {}, name(node.name), node.operation && untrustedText(node.operation, "hint"))))),
    rows.length > 0 && h("div", { class: "scroll incident-operations", tabindex: 0 }, h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows))),
  );
}

/**
 * @param {Page} page
 * @param {Incident} incident
 */
function traces(page, { example, healthyExample }) {
  const examples = healthyExample ? [example, healthyExample] : [example];
  /** Incidents outlive their traces, and some have none. */
  const load = async (/** @type {string} */ traceId) => {
    try {
      return traceId ? buildTrace(await getOutline(traceId, page.signal)) : null;
    } catch (error) {
      if (error instanceof ApiError && error.status === 404) return null;
      throw error;
    }
  };
  const data = Promise.all([getServices(page.signal), Promise.all(examples.map(({ traceId }) => load(traceId)))]);
  /** @param {Awaited<typeof data>} loaded */
  const draw = ([names, pair]) => {
    const scaleNs = Math.max(1, ...pair.map((trace) => trace?.durationNs ?? 0));
    const colour = serviceColours(names);
    // Both sides mark the same operation, if the healthy trace has it.
    const marked = pair[0]?.bySpanId.get(example.spanId);
    const twin = pair[1]?.spans.find(({ service, name, summary }) => service === marked?.service && name === marked.name && summary === marked.summary);
    if (twin) examples[1] = { ...examples[1], spanId: twin.spanId };
    return pair.map((trace, at) => {
      const title = `${at ? "Healthy" : "Affected"} trace`;
      if (!trace) return card(title, null, h("p", { class: "nothing" }, examples[at].traceId ? "The trace is no longer stored." : "This incident has no example trace."));
      const action = at && pair[0] ? link(buildUrl("/compare", { a: example.traceId, b: trace.traceId }), "Compare traces") : link(buildUrl(`/trace/${trace.traceId}`, { span: examples[at].spanId }), "Open trace");
      return card(`${title}: ${duration(trace.durationNs)}`, action, ...waterfall(trace, examples[at], scaleNs, colour));
    });
  };
  return asyncSection(page, data, draw, "cards incident-cards");
}

/**
 * @param {Incident} incident
 * @param {ConcurrentChanges} changes
 */
function changeCards(incident, { services, logs, metrics, complete }) {
  const range = rangeAround(incident);
  /** @type {(noun: string, href: string, items: HTMLElement[]) => HTMLElement} */
  const section = (noun, href, items) =>
    card(
      `${noun} that changed`,
      link(href, "View all"),
      items.length ? h("ul", { class: "entries" }, ...items) : h("p", { class: "nothing" }, `None found for ${displayName(services.join(", "))}.`),
      h("p", { class: "hint" }, items.length > 0 && "Before → during the incident. A change at the same time need not be its cause. ", !complete && "The comparison is incomplete, so changes may be missing."),
    );
  const logsUrl = (/** @type {Record<string, string>} */ params) => buildUrl("/logs", { ...params, ...viewParams(range) });
  const metricsUrl = (/** @type {Record<string, string>} */ params) => buildUrl("/service-metrics", { ...params, ...viewParams(range) });
  const logItems = logs.map((log) =>
    h(
      "li",
      { "data-testid": "log-change" },
      link(logsUrl({ service: log.service, words: log.words.join(" ") }), untrustedText(log.example, "main mono", "empty")),
      h("p", {}, h("b", {}, changeText(log)), untrustedText(log.service), log.warning && h("span", { class: "mark warn" }, "warning or error")),
    ),
  );
  const { timesS, endS, skipped } = axisOf(incident);
  const [from, to] = Object.values(periodOf(incident)).map((atMs) => ((atMs / 1000 - timesS[0]) / (endS - timesS[0])) * 100);
  const metricItems = metrics.map((metric) => {
    const { service, name, kind, unit, statistic, attributes, values } = metric;
    const trend = sparkline(values.slice(skipped), `Trend: ${changeText(metric)}`);
    trend.style.background = `linear-gradient(to right, transparent ${from}%, var(--warn-soft) ${from}% ${to}%, transparent ${to}%)`;
    return h(
      "li",
      { class: "metric-change", "data-testid": "metric-change" },
      link(metricsUrl({ service, name, kind, unit, statistic, attributes: JSON.stringify(attributes) }), untrustedText(name, "main mono")),
      h("p", {}, h("b", {}, changeText(metric)), untrustedText(service), attributesText(metric) && untrustedText(attributesText(metric))),
      values.length > 0 && trend,
    );
  });
  return [section("Logs", logsUrl({ service: services[0] }), logItems), section("Metrics", metricsUrl({ service: services[0] }), metricItems)];
}
