// @ts-check
// The page of an incident: what happened, and the evidence.

/** @import { ConcurrentChanges, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError, getJson, getServices } from "../base/api.js";
import { microsUnit } from "../base/axis.js";
import { timeChart } from "../base/chart.js";
import { serviceColours } from "../base/colours.js";
import { copyButton, displayName, h, notice, untrustedName, untrustedText } from "../base/dom.js";
import { duration, escapeName, number } from "../base/format.js";
import { cardUpdate, liveControl } from "../base/live.js";
import { asyncSection, card, setTitle } from "../base/page.js";
import { readableName } from "../base/readable_names.js";
import { PREFIX, routePath } from "../base/prefix.js";
import { ofService, tracesWith } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { deploymentCommits } from "../services/deployments.js";
import { formatTimestamp } from "../services/format.js";
import { gapCard, getGaps } from "../services/gaps.js";
import { serviceUrl, viewParams } from "../services/urls.js";
import { getOutline } from "../trace/api.js";
import { buildTrace } from "../trace/model.js";
import { actionBar } from "./actions.js";
import { changeCards } from "./concurrent_changes.js";
import { withheldNotice } from "./holds.js";
import { getIncidents, impactMark, minorMark } from "./list.js";
import {
  STATUSES,
  axisOf,
  bandsOf,
  deploymentMarks,
  episodesOf,
  exampleTitle,
  markdownOf,
  periodText,
  rangeAround,
  severityOf,
  signalOf,
} from "./model.js";
import { reasonList } from "./reasons.js";
import { comparisonCard, operationTable } from "./requests.js";
import { getTransitions, hasEnding, historyCard } from "./transitions.js";
import { waterfall } from "./waterfall.js";

/** @param {Page} page */
export async function show(page) {
  setTitle("Incident");
  const id = routePath(page.url).split("/")[2];
  const url = `/api/zs/incidents/${id}`;
  const load = () => getJson(`${url}?traces=true`, page.signal);
  /** @type {Incident} */
  let incident;
  try {
    incident = await load();
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    page.view.replaceChildren(missingNotice(id));
    return;
  }
  setTitle(displayName(incident.title ?? ""));
  /** @type {Promise<ConcurrentChanges> | null} A withdrawn incident has nothing left to explain. */
  const changes = incident.status === "withdrawn" ? null : getJson(`${url}/changes`, page.signal);
  /** @type {ConcurrentChanges | null} */
  let loaded = null;
  changes?.then((value) => (loaded = value)).catch(() => {});
  /** @type {Awaited<ReturnType<typeof getTransitions>>} */
  let history = null;
  const actions = actionBar(page, incident);
  actions.element.hidden = incident.status === "withdrawn";
  const parts = () => [
    headline(incident),
    reasonCard(incident),
    h("div", { class: "cards incident-cards" }, signalCard(page, incident), causeCard(incident)),
    historyCard(history),
  ];
  const shown = parts();
  void getTransitions(incident.id, page.signal).then((value) => {
    const next = historyCard((history = value));
    shown[3].replaceWith(next);
    shown[3] = next;
  });
  const reload = async () => {
    if (incident.status !== "ongoing" && hasEnding(history)) return null;
    [incident, history] = await Promise.all([load(), getTransitions(incident.id, page.signal)]);
    actions.element.hidden = incident.status === "withdrawn";
    await actions.update(incident);
    return cardUpdate(shown, parts());
  };
  // Without a clipboard, the button selects this element.
  const source = h("pre", { class: "visually-hidden", "aria-hidden": "true" });
  const markdown = () =>
    (source.textContent = markdownOf(incident, loaded, location.origin + PREFIX));
  const evidence = [
    missingEvidence(page, incident),
    comparisonCard(page, incident),
    traces(page, incident),
    changes && asyncSection(page, changes, (result) => changeCards(incident, result), "incident"),
  ];
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head incident-actions" },
      h(
        "nav",
        { class: "service-path", "aria-label": "Breadcrumb" },
        link("/incidents", "Incidents"),
        " / Incident",
      ),
      incident.status === "ongoing" && liveControl(page, reload),
      source,
      copyButton(markdown, "as Markdown", "Copy as Markdown"),
    ),
    h(
      "div",
      { class: "incident" },
      shown[0],
      actions.element,
      ...shown.slice(1),
      ...evidence,
      actions.notifications,
    ),
  );
}

/**
 * Render the gaps of the service that caused an incident without a known reason.
 *
 * @param {Page} page
 * @param {Incident} incident
 */
function missingEvidence(page, incident) {
  const [cause] = incident.causes;
  if (incident.reasons?.length || incident.mechanism || cause.kind !== "service") return null;
  return gapCard(page, getGaps(page, rangeAround(incident), cause.name));
}

/** @param {string} id An id starts with the time of its incident, in seconds. */
function missingNotice(id) {
  const atMs = /^[0-9a-f]{16}$/.test(id) ? parseInt(id.slice(0, 8), 16) * 1000 : Infinity;
  const all = h("p", {}, link("/incidents", "View the stored incidents"));
  if (atMs > Date.now())
    return notice(
      "empty",
      "Incident not found",
      h("p", {}, "This is not the ID of an incident."),
      all,
    );
  const text = `The data of this incident from ${formatTimestamp(atMs)} has expired or was deleted. To store incidents for longer, use `;
  return notice(
    "empty",
    "This incident has expired",
    h("p", {}, text, h("code", {}, "zerostate up --keep-incidents"), "."),
    all,
  );
}

/** @param {Incident} incident */
function headline(incident) {
  const { status, title = "", environment, hold } = incident;
  const [label, explanation] = STATUSES[status];
  const episodes = episodesOf(incident);
  const episodeLink = (/** @type {import("./model.js").Period} */ each) =>
    link(buildUrl("/", viewParams(rangeAround({ ...incident, ...each }))), periodText(each));
  return h(
    "header",
    { class: "incident-head" },
    h("h1", {}, h("bdi", {}, escapeName(title))),
    h(
      "p",
      {},
      h(
        "span",
        {
          class: `mark ${status === "recovered" ? "good" : status === "withdrawn" ? "quiet" : severityOf(incident)}`,
        },
        label,
      ),
      minorMark(incident),
      status !== "withdrawn" && impactMark(incident),
      " ",
      episodeLink(incident),
      environment && `, in ${displayName(environment)}`,
      `. ${explanation}`,
    ),
    hold && withheldNotice(hold),
    episodes.length > 1 &&
      h(
        "div",
        { class: "incident-episodes" },
        `${number(episodes.length)} episodes:`,
        h("ol", {}, ...episodes.map((each) => h("li", {}, episodeLink(each)))),
      ),
  );
}

/**
 * Render the reasons, and the part of the summary that does not repeat them.
 *
 * @param {Incident} incident
 */
function reasonCard({ reasons = [], summary }) {
  const rest = reasons
    .reduce((text, reason) => text.replace(`${reason.text} (${reason.evidence}).`, ""), summary)
    .trim();
  return card(
    reasons.length ? "Reasons" : "What happened",
    null,
    reasons.length > 0 && reasonList(reasons),
    h("p", { class: "incident-summary" }, h("bdi", {}, escapeName(rest))),
  );
}

/**
 * @param {Page} page
 * @param {Incident} incident
 */
function signalCard(page, incident) {
  const { series } = incident;
  const [label, format] = signalOf(series);
  if (series.values.every((value) => value === null))
    return card(
      label,
      null,
      h("p", { class: "nothing" }, "No values are stored for this incident."),
    );
  const { timesS, endS, skipped } = axisOf(incident);
  const shownRange = {
    startMs: timesS[0] * 1000,
    endMs: endS * 1000,
    environment: incident.environment,
  };
  const caller = [
    series.service !== series.resource && series.service,
    readableName(series.operation),
  ]
    .filter(Boolean)
    .join(" ");
  const events = getIncidents(shownRange, page.signal).catch(() => null);
  const chart = timeChart({
    title: `${label}: ${displayName(series.resource)}`,
    timesS,
    endS,
    series: [
      {
        label: displayName(caller || series.resource),
        values: series.values.slice(skipped),
        colour: series.unit === "failure_ratio" ? "--bad" : "--accent",
      },
    ],
    format,
    unit: (top) =>
      series.unit === "seconds"
        ? { ...microsUnit(top * 1e6), size: microsUnit(top * 1e6).size / 1e6 }
        : undefined,
    heightPx: 210,
    periods: bandsOf(incident),
    deployments: events.then((found) => deploymentMarks(found?.deployments ?? [])),
    onSelect: (startMs, endMs) =>
      page.navigate(
        tracesWith(
          { startMs, endMs, lookback: "" },
          ofService(series.service, incident.environment),
        ),
      ),
  });
  return h("section", { class: "card" }, chart, deploymentCommits(events));
}

/** @param {Incident} incident */
function causeCard(incident) {
  const { causes, mechanism, path, operations } = incident;
  const around = rangeAround(incident);
  const services = new Set([
    ...causes.filter(({ kind }) => kind === "service").map(({ name }) => name),
    ...operations.map(({ service }) => service),
  ]);
  const name = (/** @type {string} */ text) =>
    services.has(text)
      ? link(serviceUrl({ service: text }, around), untrustedText(text))
      : untrustedText(text);
  // A stopped consumer is on no path.
  const nodes = path.some((node) => node.name === causes[0].name)
    ? path
    : [{ name: causes[0].name, operation: "" }, ...path];
  return card(
    "Cause and impact",
    null,
    h(
      "p",
      { class: "evidence" },
      h("strong", {}, name(causes[0].name)),
      ": ",
      h("bdi", {}, escapeName(causes[0].evidence).replace(/([^.…])$/, "$1.")),
      " ",
      mechanism && h("bdi", {}, escapeName(mechanism.evidence)),
    ),
    h(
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
    ),
    operationTable(incident),
  );
}

/**
 * @param {Page} page
 * @param {Incident} incident
 */
function traces(page, incident) {
  const { example, healthyExample } = incident;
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
  const data = Promise.all([
    getServices(page.signal),
    Promise.all(examples.map(({ traceId }) => load(traceId))),
  ]);
  /** @param {Awaited<typeof data>} loaded */
  const draw = ([names, pair]) => {
    const scaleNs = Math.max(1, ...pair.map((trace) => trace?.durationNs ?? 0));
    const colour = serviceColours(names);
    // Both sides mark the same operation, if the healthy trace has it.
    const marked = pair[0]?.bySpanId.get(example.spanId);
    const twin = pair[1]?.spans.find(
      ({ service, name, summary }) =>
        service === marked?.service && name === marked.name && summary === marked.summary,
    );
    if (twin) examples[1] = { ...examples[1], spanId: twin.spanId };
    return pair.map((trace, at) => {
      const title = at ? "Healthy trace" : exampleTitle(incident);
      if (!trace)
        return card(
          title,
          null,
          h(
            "p",
            { class: "nothing" },
            examples[at].traceId
              ? "The trace is no longer stored."
              : "This incident has no example trace.",
          ),
        );
      const action =
        at && pair[0]
          ? link(buildUrl("/compare", { a: example.traceId, b: trace.traceId }), "Compare traces")
          : link(buildUrl(`/trace/${trace.traceId}`, { span: examples[at].spanId }), "Open trace");
      return card(
        `${title}: ${duration(trace.durationNs)}`,
        action,
        ...waterfall(trace, examples[at], scaleNs, colour),
      );
    });
  };
  return asyncSection(page, data, draw, "cards incident-cards");
}
