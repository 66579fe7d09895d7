// @ts-check
// The page of an incident: what happened, and the evidence.

/** @import { ConcurrentChanges, Incident } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Example } from "./examples.js" */
import { ApiError, getJson, getServices } from "../base/api.js";
import { microsUnit } from "../base/axis.js";
import { timeChart } from "../base/chart.js";
import { serviceColours } from "../base/colours.js";
import { copyButton, displayName, h, notice } from "../base/dom.js";
import { exampleMark } from "../base/example_data.js";
import { escapeName, number } from "../base/format.js";
import { cardUpdate, liveControl } from "../base/live.js";
import { asyncSection, setTitle } from "../base/page.js";
import { readableName } from "../base/readable_names.js";
import { PREFIX, routePath } from "../base/prefix.js";
import { tracesWith } from "../base/queries.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { deploymentCommits } from "../services/deployments.js";
import { formatTimestamp } from "../services/format.js";
import { gapCard, getGaps } from "../services/gaps.js";
import { viewParams } from "../services/urls.js";
import { actionBar } from "./actions.js";
import { affectedCards } from "./affected.js";
import { briefCard } from "./brief.js";
import { concurrentClues, explainedOverlaps } from "./clues.js";
import { changeCards } from "./concurrent_changes.js";
import { exampleCards, getExample } from "./examples.js";
import { withheldNotice } from "./holds.js";
import { getIncidents, minorMark } from "./list.js";
import {
  STATUSES,
  axisOf,
  bandsOf,
  deploymentMarks,
  episodesOf,
  markdownOf,
  periodText,
  rangeAround,
  severityOf,
  signalOf,
} from "./model.js";
import { comparisonCard, operationCard } from "./requests.js";
import { getTransitions, hasEnding, historyCard } from "./transitions.js";

/** @param {Page} page */
export async function show(page) {
  setTitle("Incident");
  const id = routePath(page.url).split("/")[2];
  const url = `/api/zs/incidents/${id}`;
  const load = (affected = true) =>
    getJson(buildUrl(url, { traces: "true", affected: String(affected) }), page.signal);
  /** @type {Incident} */
  let incident;
  try {
    // Counting the users of a large incident takes seconds, so they follow.
    incident = await load(false);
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
  /** @type {Awaited<ReturnType<typeof getTransitions>>} */
  let history = null;
  const actions = actionBar(page, incident);
  actions.element.hidden = incident.status === "withdrawn";
  /** @type {(Example | null)[]} */
  let examples = [];
  /** @type {Incident[]} */
  let overlaps = [];
  const parts = [
    () => headline(incident),
    () => briefCard(incident, examples, loaded, overlaps),
    () => (showsTasks(incident) ? operationCard(incident) : signalCard(page, incident)),
    () => (showsTasks(incident) ? h("div") : operationCard(incident)),
    () => historyCard(history),
    () => affectedCards(page, incident),
  ];
  const shown = parts.map((draw) => draw());
  const [head, brief, signal, operations, transitions, affected] = shown;
  /** Return a function that draws a part again, when more of its data has arrived. */
  const redrawer = (/** @type {HTMLElement} */ part) => {
    const at = shown.indexOf(part);
    return () => {
      const next = parts[at]();
      shown[at].replaceWith(next);
      shown[at] = next;
    };
  };
  const [redrawBrief, redrawHistory, redrawAffected] = [brief, transitions, affected].map(redrawer);
  load()
    .then((/** @type {Incident} */ counted) => {
      if (!counted.affected) return;
      incident = { ...incident, affected: counted.affected, brief: counted.brief };
      redrawBrief();
      redrawAffected();
    })
    .catch(() => {});
  changes
    ?.then((value) => {
      loaded = value;
      if (concurrentClues(incident, loaded).length) redrawBrief();
    })
    .catch(() => {});
  if (changes && !incident.reasons?.length)
    getIncidents(rangeAround(incident), page.signal)
      .then(({ incidents }) => {
        overlaps = explainedOverlaps(incident, incidents);
        if (overlaps.length) redrawBrief();
      })
      .catch(() => {});
  void getTransitions(incident.id, page.signal).then((value) => {
    history = value;
    redrawHistory();
  });
  const traces = asyncSection(
    page,
    Promise.all([
      getServices(page.signal),
      getExample(incident.example, page.signal),
      getExample(incident.healthyExample, page.signal),
    ]),
    ([services, ...found]) => {
      examples = found;
      redrawBrief();
      return exampleCards(incident, examples, serviceColours(services));
    },
    "cards incident-cards",
  );
  const reload = async () => {
    if (incident.status !== "ongoing" && hasEnding(history)) return null;
    [incident, history] = await Promise.all([load(), getTransitions(incident.id, page.signal)]);
    actions.element.hidden = incident.status === "withdrawn";
    await actions.update(incident);
    return cardUpdate(
      shown,
      parts.map((draw) => draw()),
    );
  };
  // Without a clipboard, the button selects this element.
  const source = h("pre", { class: "visually-hidden", "aria-hidden": "true" });
  const markdown = () =>
    (source.textContent = markdownOf(incident, loaded, location.origin + PREFIX));
  const tools = h(
    "div",
    { class: "incident-actions" },
    incident.status === "ongoing" && liveControl(page, reload),
    source,
    copyButton(markdown, "as Markdown", "Copy as Markdown"),
  );
  page.view.replaceChildren(
    h(
      "div",
      { class: "incident" },
      h(
        "div",
        { class: "incident-top" },
        head,
        brief,
        h("div", { class: "incident-side" }, actions.element, signal),
        tools,
      ),
      missingEvidence(page, incident),
      operations,
      affected,
      traces,
      comparisonCard(page, incident),
      changes && asyncSection(page, changes, (result) => changeCards(incident, result), "incident"),
      transitions,
      actions.notifications,
    ),
  );
}

/**
 * Return whether the affected tasks replace the chart, which would only show the probes of a peer.
 *
 * @param {Incident} incident
 */
function showsTasks({ series, affectedRequests }) {
  return series.operation === "task.executor.check" && affectedRequests > 0;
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
      exampleMark([incident]),
      minorMark(incident),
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
 * @param {Page} page
 * @param {Incident} incident
 */
function signalCard(page, incident) {
  const { series } = incident;
  const [label, format] = signalOf(series, incident.symptom);
  if (series.values.every((value) => value === null)) return h("div");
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
    title:
      series.resource === incident.causes[0].name || incident.mechanism?.kind === "stalled_caller"
        ? label
        : `${label}: ${displayName(series.resource)}`,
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
      page.navigate(tracesWith({ startMs, endMs, lookback: "" }, incident.serviceCondition)),
  });
  return h("section", { class: "card" }, chart, deploymentCommits(events));
}
