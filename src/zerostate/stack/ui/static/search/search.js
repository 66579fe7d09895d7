// @ts-check
// Traces view: search form and results.

/** @import { Key } from "../base/keyboard.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { ResultPage } from "./api.js" */
/** @import { Area } from "./scatter.js" */
import { getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h } from "../base/dom.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { errorNotice, setTitle } from "../base/page.js";
import { readRange } from "../base/timerange.js";
import { MAX_PAGE_SIZE, hasTags, readSearch, searchUrl } from "./url_state.js";
import { errorOffset, findSeries } from "./api.js";
import { readDraft, writeDraft } from "./calls.js";
import { writeConditions } from "./conditions.js";
import { takePrefetch } from "./prefetch.js";
import { searchForm } from "./form.js";
import { storedNames } from "./names.js";
import { noMatch, noSpansYet } from "./empty_state.js";
import { remember } from "./recent.js";
import { relatedLinks } from "./related.js";
import { resultList, resultTypeOf } from "./results.js";
import { isMetrics } from "./tokens.js";

/** @type {Key[]} */
export const KEYS = [
  ["Enter", "Run the query"],
  ["Shift Enter", "Insert a new line"],
  ["Ctrl Space", "Show suggestions"],
  ["↓", "Select a suggestion"],
];

/** @param {Page} page */
export async function show(page) {
  setTitle("Traces");
  const prefetch = takePrefetch(page);
  const services = prefetch?.services ?? getServices(page.signal);
  // The consumers of this promise report the error.
  services.catch(() => {});
  const known = storedNames(page, services);
  const fields = hasTags(page.url.searchParams) ? (await known.fields()).items : [];
  if (page.signal.aborted) return;
  const search = prefetch?.search ?? readSearch(page.url.searchParams, fields, Date.now());
  // Start the request first: rendering the form takes as long as a typical response.
  const pending = runSearch(page, search, services, prefetch?.resultPage);
  // Keep the previous results visible until new ones arrive.
  const before = page.view.querySelector(".results")?.childNodes ?? [
    h("p", { class: "loading" }, "Searching…"),
  ];
  const results = h(
    "div",
    { class: "results", "data-testid": "results", "aria-busy": "true", inert: true },
    ...before,
  );
  const form = searchForm(page, search, known);
  const files = h(
    "p",
    { class: "note" },
    h("a", { href: "/import", "data-nav": true }, "Import traces"),
  );
  const liveLine = h("div", { class: "live-line" });
  page.view.replaceChildren(
    h("h1", { class: "visually-hidden" }, "Traces"),
    form.element,
    relatedLinks(page, search),
    liveLine,
    results,
    files,
  );
  form.restoreFocus();
  try {
    results.replaceChildren(await pending);
    if (search.range.lookback && !isMetrics(search.query))
      liveLine.append(liveControl(page, () => reload(page, search, results)));
    if (search.query.trim()) remember(search.query);
  } catch (error) {
    if (page.signal.aborted) return;
    const at = errorOffset(error, search.query);
    if (at >= 0) form.fail(/** @type {Error} */ (error).message, at);
    results.replaceChildren(...(at >= 0 ? [] : [errorNotice(error, page)]));
  }
  results.removeAttribute("aria-busy");
  results.removeAttribute("inert");
}

/**
 * @param {Page} page
 * @param {Search} search
 * @param {Promise<string[]>} known All services.
 * @param {Promise<ResultPage<any>>} [prefetched] The prefetched first page, if any.
 * @returns {Promise<HTMLElement>}
 */
async function runSearch(page, search, known, prefetched) {
  if (isMetrics(search.query)) {
    const { series, problem } = await findSeries(search.query, search.range, page.signal);
    if (!series.length) return noMatch(page, search);
    // The chart library is slow to initialise, so load it only for metrics queries.
    const { seriesView } = await import("./series.js");
    return seriesView(page, search, series, problem);
  }
  const [resultPage, services] = await Promise.all([firstPage(page, search, prefetched), known]);
  return resultsOf(page, search, resultPage, services);
}

/**
 * @param {Page} page
 * @param {Search} search
 * @param {ResultPage<any>} resultPage
 * @param {string[]} services
 */
function resultsOf(page, search, resultPage, services) {
  if (!services.length) return noSpansYet();
  if (!resultPage.items.length) return noMatch(page, search);
  return resultList(page, search, resultPage, serviceColours(services), (area) =>
    page.navigate(within(search, area)),
  );
}

/**
 * Repeat a search in the current time range, for as many results as are shown.
 *
 * @param {Page} page
 * @param {Search} search
 * @param {HTMLElement} results
 * @returns {Promise<import("../base/live.js").Update | null>}
 */
async function reload(page, search, results) {
  const shown = page.visit.results?.items ?? [];
  const current = {
    ...search,
    range: readRange(new URLSearchParams({ lookback: search.range.lookback }), Date.now()),
  };
  const resultPage = await resultTypeOf(search).find(
    current,
    Math.min(Math.max(search.limit, shown.length), MAX_PAGE_SIZE),
    "",
    page.signal,
  );
  const hasChanged = JSON.stringify(resultPage.items) !== JSON.stringify(shown);
  if (!hasChanged && !shown.length) return null;
  const services = await getServices(page.signal);
  return contentUpdate(results, hasChanged, () => {
    // "Load more" continues in the range of these results.
    search.range = current.range;
    page.visit.results = resultPage;
    return [resultsOf(page, search, resultPage, services)];
  });
}

/**
 * Fetch the first page, or return the results cached for this history entry.
 *
 * @param {Page} page
 * @param {Search} search
 * @param {Promise<ResultPage<any>>} [prefetched]
 * @returns {Promise<ResultPage<any>>}
 */
async function firstPage(page, search, prefetched) {
  page.visit.results ??= await (prefetched ??
    resultTypeOf(search).find(search, search.limit, "", page.signal));
  return page.visit.results;
}

/**
 * Return the search URL for an area of the scatter plot.
 *
 * @param {Search} search
 * @param {Area} area
 */
function within(search, { fromMs, toMs, minNs, maxNs }) {
  const field = search.show === "spans" ? "duration" : "traceDuration";
  const ends = [
    [">=", minNs],
    ["<=", maxNs],
  ].map(([operator, ns]) => ({
    field,
    operator: String(operator),
    value: `${Math.round(Number(ns) / 1000)}us`,
  }));
  const own = readDraft(search.query);
  const retained = own?.conditions.filter(
    (condition) => condition.field !== field || !/^[<>]/.test(condition.operator),
  );
  // Matching spans may start after their trace starts, but not after it ends.
  const lastMs = search.show === "spans" ? toMs : toMs + maxNs / 1e6;
  const query =
    own && retained
      ? writeDraft({ ...own, conditions: [...retained, ...ends] })
      : `${search.query} | ${writeConditions(ends)}`;
  return searchUrl({
    ...search,
    query,
    range: { startMs: Math.floor(fromMs), endMs: Math.ceil(lastMs) + 1, lookback: "" },
  });
}
