// @ts-check
// Search results: count, scatter plot and paginated list.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Found } from "./api.js" */
/** @import { Area, Point } from "./scatter.js" */
/** @import { Colour } from "./traces.js" */
import { h, painted } from "../base/dom.js";
import { plural } from "../base/format.js";
import { failure } from "../base/page.js";
import { MAX_PAGE_SIZE, searchUrl } from "./url_state.js";
import { findSpans, findTraces } from "./api.js";
import { inCommon } from "./common_attributes.js";
import { scatterChart } from "./scatter.js";
import { SPAN_ORDERS, askedFields, spanLengthNs, spanPoint, spanRows, spanTable } from "./spans.js";
import { TRACE_ORDERS, requestNs, tracePoint, traceRows } from "./traces.js";

/**
 * Adapter for a result type: traces or spans.
 *
 * @template T
 * @typedef {object} Form
 * @property {string} noun
 * @property {(asked: Search, limit: number, next: string, signal: AbortSignal) => Promise<Found<T>>} find
 * @property {{name: string, label: string, size: (item: T) => number}[]} orders
 * @property {(item: T) => Point} point
 * @property {(search: Search) => {element: HTMLElement, body: HTMLElement}} list
 * @property {(items: T[], search: Search, colour: Colour, longestNs: number) => HTMLElement[]} rows
 * @property {(item: T) => number} length
 */

/** @type {Form<any>} */
const TRACES = {
  noun: "trace",
  find: findTraces,
  orders: TRACE_ORDERS,
  point: tracePoint,
  list: () => {
    const element = h("ol", { class: "trace-list" });
    return { element, body: element };
  },
  rows: (items, _search, colour, longestNs) => traceRows(items, colour, longestNs),
  length: requestNs,
};

/** @type {Form<any>} */
const SPANS = {
  noun: "span",
  find: findSpans,
  orders: SPAN_ORDERS,
  point: spanPoint,
  list: ({ query }) => spanTable(askedFields(query)),
  rows: (items, { query }, colour, longestNs) => spanRows(items, askedFields(query), colour, longestNs),
  length: spanLengthNs,
};

/** Rows rendered before first paint; enough to fill the viewport. */
const FIRST_ROWS = 15;

/** @param {Search} search */
export const formOf = ({ show }) => (show === "spans" ? SPANS : TRACES);

/**
 * @param {Page} page
 * @param {Search} search
 * @param {Found<any>} found Not empty.
 * @param {Colour} colour
 * @param {(area: Area) => void} narrow
 * @returns {HTMLElement}
 */
export function resultList(page, search, found, colour, narrow) {
  const form = formOf(search);
  const { element: list, body } = form.list(search);
  const chart = h("div");
  const said = h("p", { class: "results-said", role: "status" });
  const more = h("button", { type: "button", class: "more" });
  const order = h(
    "select",
    { "aria-label": "Sort order" },
    h("option", { value: "" }, "Newest first"),
    ...form.orders.map(({ name, label }) => h("option", { value: name, selected: name === search.sort }, `${label} first`)),
  );

  const isByLength = search.sort === "longest";
  let limit = Math.max(search.limit, found.items.length);

  /** @type {(from: number, to?: number) => HTMLElement[]} */
  const rows = (from, to) => {
    const { items } = found;
    const chosen = form.orders.find(({ name }) => name === order.value);
    const sorted = chosen ? [...items].sort((a, b) => chosen.size(b) - chosen.size(a)) : items;
    return form.rows(sorted.slice(from, to), search, colour, Math.max(...items.map(form.length)));
  };
  /** @param {number} [rowCount] Defaults to all rows. */
  const draw = (rowCount) => {
    const { items, next, isPartial } = found;
    body.replaceChildren(...rows(0, rowCount));
    chart.replaceChildren(scatterChart(items.map(form.point), colour, narrow, page.navigate));
    const count = plural(items.length, form.noun);
    const isCut = next !== "" || (isByLength && items.length >= limit);
    said.textContent = isCut ? `${isByLength ? "Longest" : "Newest"} ${count}` : count;
    if (isPartial) said.append(". Search timed out; results may be incomplete. Narrow the time range.");
    more.hidden = !isCut || (isByLength && items.length >= MAX_PAGE_SIZE);
    more.textContent = `Load ${Math.min(items.length, MAX_PAGE_SIZE)} more`;
  };
  order.addEventListener("change", () => {
    const isOther = isByLength || order.value === "longest";
    search.sort = order.value;
    // Sorting by duration happens on the server and may select different results.
    if (isOther) {
      page.navigate(searchUrl(search));
      return;
    }
    history.replaceState(history.state, "", searchUrl(search));
    draw();
  });
  more.addEventListener("click", async () => {
    more.disabled = true;
    try {
      const size = Math.min(found.items.length, MAX_PAGE_SIZE);
      if (found.next) {
        const added = await form.find(search, size, found.next, page.signal);
        Object.assign(found, added, { items: [...found.items, ...added.items], isPartial: found.isPartial || added.isPartial });
      } else {
        // Results sorted by duration are not paginated; raise the limit instead.
        limit = Math.min(2 * size, MAX_PAGE_SIZE);
        Object.assign(found, await form.find(search, limit, "", page.signal));
      }
      draw();
    } catch (error) {
      if (!page.signal.aborted) more.after(failure(error, page));
    } finally {
      more.disabled = false;
    }
  });
  draw(FIRST_ROWS);
  void painted().then(() => body.append(...rows(body.childElementCount)));
  const newestMs = Math.max(...found.items.map((item) => form.point(item).atMs));
  return h("div", {}, chart, inCommon(page, search, newestMs), h("div", { class: "results-head" }, said, order), list, more);
}
