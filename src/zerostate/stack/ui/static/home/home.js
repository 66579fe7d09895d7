// @ts-check
// Overview: findings, errors, services, recent traces, slow operations and tasks in a time range.

/** @import { Page } from "../base/page.js" */
/** @import { Recent } from "./api.js" */
import { firingAlerts } from "../alerts/alerts.js";
import { getJson, getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h } from "../base/dom.js";
import { cardUpdate, liveControl } from "../base/live.js";
import { asyncSection, setTitle } from "../base/page.js";
import { ofEnvironment, tracesWith } from "../base/queries.js";
import { buildUrl, rangeParams, rangePicker } from "../base/timerange.js";
import { drawErrorSummary } from "../errors/groups.js";
import { rankedFindings } from "../findings/findings.js";
import { analysisLoader, refinedSection } from "../findings/refine.js";
import { samplingNotice } from "../services/sampling.js";
import { environmentPicker } from "../services/environment.js";
import { readView, viewParams } from "../services/urls.js";
import { getTasks } from "../tasks/api.js";
import { getOperationMetrics, getServiceMetrics, newestLoader } from "./api.js";
import { onboarding } from "./onboarding.js";
import { drawSlowest, drawTasks, drawTraceGroups } from "./lists.js";
import { slowest } from "./model.js";
import { drawServices } from "./services.js";

const MAX_TRACE_GROUPS = 10;
const MAX_OPERATIONS = 8;
const MAX_TASKS = 6;

/** @param {Page} page */
export async function show(page) {
  setTitle("Overview");
  const services = await getServices(page.signal);
  if (page.signal.aborted) return;
  if (!services.length) {
    page.view.replaceChildren(onboarding(page));
    return;
  }
  const range = readView(page.url.searchParams);
  const filters = rangePicker(page, range);
  /** @type {Recent} */
  const recent = { kinds: [] };
  const [left, right] = columns(page, services, recent, (environments) => filters.prepend(...environmentPicker(page, environments)));
  const cards = [...left, ...right];
  /** @param {Page} refreshing */
  const reload = async (refreshing) => {
    const next = columns(refreshing, await getServices(page.signal), recent).flat();
    await Promise.all(refreshing.pending ?? []);
    return cardUpdate(cards, next);
  };
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Overview"), range.lookback && liveControl(page, reload), filters),
    h("div", { class: "home" }, h("div", {}, ...left), h("div", {}, ...right)),
  );
}

/**
 * @param {Page} page
 * @param {string[]} services
 * @param {Recent} recent
 * @param {(environments: string[]) => void} [onEnvironments]
 * @returns {HTMLElement[][]} The cards of each column.
 */
function columns(page, services, recent, onEnvironments) {
  const range = readView(page.url.searchParams);
  const inEnvironment = ofEnvironment(range.environment);
  const context = { range, colour: serviceColours(services), nowMs: Date.now() };
  const { signal } = page;
  const [start, end] = [range.startMs, range.endMs].map((ms) => new Date(ms).toISOString());
  const tasks = getTasks(new URLSearchParams({ start, end, limit: String(MAX_TASKS) }), signal);
  const taskCard = card("Recent tasks", allLink(buildUrl("/tasks", rangeParams(range))), asyncSection(page, tasks, (result) => drawTasks(result.tasks, context)));
  // Hidden unless there are tasks; most users only trace their own services.
  taskCard.hidden = true;
  void tasks.then((result) => (taskCard.hidden = !result.tasks.length)).catch(() => (taskCard.hidden = false));
  const alertCard = card("Alerts", allLink("/alerts"), asyncSection(page, getJson("/api/zs/alerts", signal), ({ rules }) => {
    const items = firingAlerts(rules);
    alertCard.toggleAttribute("hidden", !items.length);
    return items;
  }));
  alertCard.hidden = true;
  const serviceTable = asyncSection(page, getServiceMetrics(range, signal), (metrics) => {
    onEnvironments?.(metrics.environments ?? []);
    return [...drawServices(metrics, metrics.step, context), samplingNotice(signal)];
  });
  return [
    [alertCard, card("Services", allLink(buildUrl("/services", viewParams(range))), serviceTable), card("Findings", null, rankedFindings(page, range)), taskCard],
    [
      card(
        "Errors",
        allLink(buildUrl("/errors", viewParams(range))),
        refinedSection(page, analysisLoader("errors", range, signal), (result) => drawErrorSummary(result, range)),
      ),
      card(
        "Recent traces",
        allLink(inEnvironment ? tracesWith(range, inEnvironment) : buildUrl("/search", rangeParams(range))),
        refinedSection(page, newestLoader(range, MAX_TRACE_GROUPS, signal, recent), ({ kinds }) => drawTraceGroups(kinds.slice(0, MAX_TRACE_GROUPS), context)),
      ),
      card(
        "Slowest operations",
        null,
        asyncSection(page, getOperationMetrics(range, signal), (metrics) => drawSlowest(slowest(metrics, MAX_OPERATIONS), context)),
      ),
    ],
  ];
}

/**
 * @param {string} title
 * @param {HTMLElement | null} link Link to the full view.
 * @param {HTMLElement} content
 */
function card(title, link, content) {
  return h("section", { class: "card" }, h("div", { class: "card-head" }, h("h2", {}, title), link), content);
}

/** @param {string} href */
function allLink(href) {
  return h("a", { href, "data-nav": true }, "View all");
}
