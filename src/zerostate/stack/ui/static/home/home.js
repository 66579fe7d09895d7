// @ts-check
// Overview: services, errors, recent traces, slow operations and tasks in a time range.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h } from "../base/dom.js";
import { part, setTitle } from "../base/page.js";
import { address, rangeParams, rangePicker, readRange } from "../base/timerange.js";
import { getTasks } from "../tasks/api.js";
import { FAILED_SPANS, getFailedSpans, getNewest, getOperationSums, getServiceSums } from "./api.js";
import { firstTrace } from "./onboarding.js";
import { drawFailures, drawKinds, drawSlowest, drawTasks } from "./lists.js";
import { failures, slowest, stepMinutes } from "./model.js";
import { drawServices } from "./services.js";

const KINDS = 10;
const OPERATIONS = 8;
const TASKS = 6;

/** @param {Page} page */
export async function show(page) {
  setTitle("Overview");
  const services = await getServices(page.signal);
  if (page.signal.aborted) return;
  if (!services.length) {
    page.view.replaceChildren(firstTrace(page));
    return;
  }
  const range = readRange(page.url.searchParams, Date.now());
  const step = stepMinutes(range.endMs - range.startMs);
  const look = { range, colour: serviceColours(services), nowMs: Date.now() };
  const { signal } = page;
  const [start, end] = [range.startMs, range.endMs].map((ms) => new Date(ms).toISOString());
  const tasks = getTasks(new URLSearchParams({ start, end, limit: String(TASKS) }), signal);
  const taskCard = card("Recent tasks", allLink("/tasks", range), part(page, tasks, (found) => drawTasks(found.tasks, look)));
  // Hidden unless there are tasks; most users only trace their own services.
  taskCard.hidden = true;
  void tasks.then((found) => (taskCard.hidden = !found.tasks.length)).catch(() => (taskCard.hidden = false));

  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Overview"), rangePicker(page, range)),
    h(
      "div",
      { class: "home" },
      h(
        "div",
        {},
        card(
          "Services",
          allLink("/services", range),
          part(page, getServiceSums(range, step, signal), (sums) => drawServices(sums, step, look)),
        ),
        card(
          "Recent errors",
          allLink("/search", range, "{ status = error }"),
          part(page, getFailedSpans(range, signal), (found) => [
            ...drawFailures(failures(found), look, found.length >= FAILED_SPANS),
            ...(found.length < FAILED_SPANS ? [] : [h("p", { class: "hint" }, `Based on the ${FAILED_SPANS} most recent error spans.`)]),
          ]),
        ),
        taskCard,
      ),
      h(
        "div",
        {},
        card(
          "Recent traces",
          allLink("/search", range),
          part(page, getNewest(range, KINDS, signal), (kinds) => drawKinds(kinds.slice(0, KINDS), look)),
        ),
        card(
          "Slowest operations",
          null,
          part(page, getOperationSums(range, signal), (sums) => drawSlowest(slowest(sums, OPERATIONS), look)),
        ),
      ),
    ),
  );
}

/**
 * @param {string} title
 * @param {HTMLElement | null} link Link to the full view.
 * @param {HTMLElement} content
 */
function card(title, link, content) {
  return h("section", { class: "card" }, h("div", { class: "card-head" }, h("h2", {}, title), link), content);
}

/**
 * @param {string} path
 * @param {TimeRange} range
 * @param {string} [traceql]
 */
function allLink(path, range, traceql) {
  return h("a", { href: address(path, { traceql, ...rangeParams(range) }), "data-nav": true }, "View all");
}
