// @ts-check
// Search results: count, scatter plot and paginated list.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { ResultPage } from "./api.js" */
/** @import { Area, Point } from "./scatter.js" */
/** @import { Colour } from "./traces.js" */
import { afterPaint, h } from "../base/dom.js";
import { plural } from "../base/format.js";
import { errorNotice } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";
import { MAX_PAGE_SIZE, searchUrl } from "./url_state.js";
import { findSpans, findTraces } from "./api.js";
import { commonAttributes } from "./common_attributes.js";
import { scatterChart } from "./scatter.js";
import {
  SPAN_ORDERS,
  queriedFields,
  spanLengthNs,
  spanPoint,
  spanRows,
  spanTable,
} from "./spans.js";
import { TRACE_ORDERS, rootNs, traceList, tracePoint, traceRows } from "./traces.js";

/**
 * Adapter for a result type: traces or spans.
 *
 * @template T
 * @typedef {object} ResultType
 * @property {string} noun
 * @property {(request: Search, limit: number, next: string, signal: AbortSignal) => Promise<ResultPage<T>>} find
 * @property {{name: string, label: string, size: (item: T) => number}[]} orders
 * @property {(item: T) => Point} point
 * @property {(search: Search) => {element: HTMLElement, body: HTMLElement}} list
 * @property {(items: T[], search: Search, colour: Colour, longestNs: number) => HTMLElement[]} rows
 * @property {(item: T) => number} length
 */

/** @type {ResultType<any>} */
const TRACES = {
  noun: "trace",
  find: findTraces,
  orders: TRACE_ORDERS,
  point: tracePoint,
  list: traceList,
  rows: (items, _search, colour, longestNs) => traceRows(items, colour, longestNs),
  length: rootNs,
};

/** @type {ResultType<any>} */
const SPANS = {
  noun: "span",
  find: findSpans,
  orders: SPAN_ORDERS,
  point: spanPoint,
  list: ({ query }) => spanTable(queriedFields(query)),
  rows: (items, { query }, colour, longestNs) =>
    spanRows(items, queriedFields(query), colour, longestNs),
  length: spanLengthNs,
};

/** Rows rendered before first paint; enough to fill the viewport. */
const FIRST_ROWS = 15;

/** @param {Search} search */
export const resultTypeOf = ({ show }) => (show === "spans" ? SPANS : TRACES);

/**
 * @param {Page} page
 * @param {Search} search
 * @param {ResultPage<any>} resultPage Not empty.
 * @param {Colour} colour
 * @param {(area: Area) => void} narrow
 * @returns {HTMLElement}
 */
export function resultList(page, search, resultPage, colour, narrow) {
  const resultType = resultTypeOf(search);
  const { element: list, body } = resultType.list(search);
  const chart = h("div");
  const status = h("p", { class: "results-status", role: "status" });
  const more = h("button", { type: "button", class: "more" });
  const order = h(
    "select",
    { "aria-label": "Sort order" },
    h("option", { value: "" }, "Newest first"),
    ...resultType.orders.map(({ name, label }) =>
      h("option", { value: name, selected: name === search.sort }, `${label} first`),
    ),
  );

  const isByLength = search.sort === "longest";
  let limit = Math.max(search.limit, resultPage.items.length);

  /** @type {(from: number, to?: number) => HTMLElement[]} */
  const rows = (from, to) => {
    const { items } = resultPage;
    const chosen = resultType.orders.find(({ name }) => name === order.value);
    const sorted = chosen ? [...items].sort((a, b) => chosen.size(b) - chosen.size(a)) : items;
    return resultType.rows(
      sorted.slice(from, to),
      search,
      colour,
      Math.max(...items.map(resultType.length)),
    );
  };
  /** @param {number} [rowCount] Defaults to all rows. */
  const draw = (rowCount) => {
    const { items, next, isPartial } = resultPage;
    body.replaceChildren(...rows(0, rowCount));
    chart.replaceChildren(scatterChart(items.map(resultType.point), colour, narrow, page.navigate));
    const count = plural(items.length, resultType.noun);
    const hasMore = next !== "" || (isByLength && items.length >= limit);
    status.textContent = hasMore ? `${isByLength ? "Longest" : "Newest"} ${count}` : count;
    if (isPartial)
      status.append(". Search timed out; results may be incomplete. Narrow the time range.");
    more.hidden = !hasMore || (isByLength && items.length >= MAX_PAGE_SIZE);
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
    history.replaceState(history.state, "", withPrefix(searchUrl(search)));
    draw();
  });
  more.addEventListener("click", async () => {
    more.disabled = true;
    try {
      const size = Math.min(resultPage.items.length, MAX_PAGE_SIZE);
      if (resultPage.next) {
        const added = await resultType.find(
          { ...search, background: !resultPage.omitsBackground },
          size,
          resultPage.next,
          page.signal,
        );
        Object.assign(resultPage, added, {
          items: [...resultPage.items, ...added.items],
          isPartial: resultPage.isPartial || added.isPartial,
        });
      } else {
        // Results sorted by duration are not paginated; raise the limit instead.
        limit = Math.min(2 * size, MAX_PAGE_SIZE);
        Object.assign(resultPage, await resultType.find(search, limit, "", page.signal));
      }
      draw();
    } catch (error) {
      if (!page.signal.aborted) more.after(errorNotice(error, page));
    } finally {
      more.disabled = false;
    }
  });
  draw(FIRST_ROWS);
  void afterPaint().then(() => body.append(...rows(body.childElementCount)));
  const newestMs = Math.max(...resultPage.items.map((item) => resultType.point(item).atMs));
  return h(
    "div",
    {},
    chart,
    commonAttributes(page, search, newestMs),
    h("div", { class: "results-head" }, status, backgroundToggle(page, search, resultPage), order),
    list,
    more,
  );
}

/**
 * Render the switch for background traces, if the search can omit them.
 *
 * @param {Page} page
 * @param {Search} search
 * @param {{omitsBackground?: boolean}} resultPage
 */
function backgroundToggle(page, search, { omitsBackground }) {
  const isIncluded =
    search.background &&
    search.query === "{ }" &&
    search.show === "traces" &&
    search.sort !== "longest";
  if (!omitsBackground && !isIncluded) return null;
  const onchange = () => page.navigate(searchUrl({ ...search, background: !isIncluded }));
  const title = "Traces of only client spans, such as a worker's polling";
  return h(
    "label",
    { class: "results-background", title },
    h("input", { type: "checkbox", checked: !isIncluded, onchange }),
    "Hide background calls",
  );
}
