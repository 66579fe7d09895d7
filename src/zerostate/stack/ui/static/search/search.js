// @ts-check
// Traces view: search form and results.

/** @import { Key } from "../base/keyboard.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Found } from "./api.js" */
/** @import { Area } from "./scatter.js" */
import { getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h } from "../base/dom.js";
import { failure, setTitle } from "../base/page.js";
import { hasTags, readSearch, searchUrl } from "./url_state.js";
import { findSeries, placeOf } from "./api.js";
import { readConditions, writeConditions } from "./conditions.js";
import { takeEarly } from "./prefetch.js";
import { searchForm } from "./form.js";
import { storedNames } from "./names.js";
import { noMatch, noSpansYet } from "./empty_state.js";
import { remember } from "./recent.js";
import { formOf, resultList } from "./results.js";
import { isMetrics } from "./tokens.js";

/** @type {Key[]} */
export const KEYS = [
  ["Enter", "Run the query"],
  ["Shift Enter", "Insert a new line"],
  ["Ctrl Space", "Show suggestions"],
  ["↓", "Select a suggestion"],
];

/** Number of history entries whose results are cached for back navigation. */
const MAX_KEPT = 20;

/** @type {Map<string, Found<any>>} */
const kept = new Map();

/** @param {Page} page */
export async function show(page) {
  setTitle("Traces");
  const early = takeEarly(page);
  const services = early?.services ?? getServices(page.signal);
  // The consumers of this promise report the error.
  services.catch(() => {});
  const known = storedNames(page, services);
  const fields = hasTags(page.url.searchParams) ? await known.fields() : [];
  if (page.signal.aborted) return;
  const search = early?.search ?? readSearch(page.url.searchParams, fields, Date.now());
  // Start the request first: rendering the form takes as long as a typical response.
  const answered = answer(page, search, services, early?.found);
  // Keep the previous results visible until new ones arrive.
  const before = page.view.querySelector(".results")?.childNodes ?? [h("p", { class: "loading" }, "Searching…")];
  const results = h("div", { class: "results", "data-testid": "results", "aria-busy": "true", inert: true }, ...before);
  const form = searchForm(page, search, known);
  const files = h("p", { class: "note" }, h("a", { href: "/import", "data-nav": true }, "Import traces"));
  page.view.replaceChildren(h("h1", { class: "visually-hidden" }, "Traces"), form.element, results, files);
  form.restoreFocus();
  try {
    results.replaceChildren(await answered);
    if (search.query.trim()) remember(search.query);
  } catch (error) {
    if (page.signal.aborted) return;
    const at = placeOf(error, search.query);
    if (at >= 0) form.fail(/** @type {Error} */ (error).message, at);
    results.replaceChildren(...(at >= 0 ? [] : [failure(error, page)]));
  }
  results.removeAttribute("aria-busy");
  results.removeAttribute("inert");
}

/**
 * @param {Page} page
 * @param {Search} search
 * @param {Promise<string[]>} known All services.
 * @param {Promise<Found<any>>} [asked] The prefetched first page, if any.
 * @returns {Promise<HTMLElement>}
 */
async function answer(page, search, known, asked) {
  if (isMetrics(search.query)) {
    const { series, problem } = await findSeries(search.query, search.range, page.signal);
    if (!series.length) return noMatch(page, search);
    // The chart library is slow to initialise, so load it only for metrics queries.
    const { seriesView } = await import("./series.js");
    return seriesView(page, search, series, problem);
  }
  const [found, services] = await Promise.all([firstPage(page, search, asked), known]);
  if (!services.length) return noSpansYet();
  if (!found.items.length) return noMatch(page, search);
  return resultList(page, search, found, serviceColours(services), (area) => page.navigate(within(search, area)));
}

/**
 * Fetch the first page, or return the results cached for this history entry.
 *
 * @param {Page} page
 * @param {Search} search
 * @param {Promise<Found<any>>} [asked]
 * @returns {Promise<Found<any>>}
 */
async function firstPage(page, search, asked) {
  const again = kept.get(history.state?.search);
  if (again) return again;
  const found = await (asked ?? formOf(search).find(search, search.limit, "", page.signal));
  const key = crypto.randomUUID();
  history.replaceState({ search: key }, "");
  kept.set(key, found);
  for (const old of [...kept.keys()].slice(0, -MAX_KEPT)) kept.delete(old);
  return found;
}

/**
 * Return the search URL for an area of the scatter plot.
 *
 * @param {Search} search
 * @param {Area} area
 */
function within(search, { fromMs, toMs, minNs, maxNs }) {
  const field = search.show === "spans" ? "duration" : "traceDuration";
  const ends = [[">=", minNs], ["<=", maxNs]].map(([operator, ns]) => ({
    field,
    operator: String(operator),
    value: `${Math.round(Number(ns) / 1000)}us`,
  }));
  const own = readConditions(search.query);
  const kept = own?.filter((one) => one.field !== field || !/^[<>]/.test(one.operator));
  // Matching spans may start after their trace starts, but not after it ends.
  const lastMs = search.show === "spans" ? toMs : toMs + maxNs / 1e6;
  const query = kept ? writeConditions([...kept, ...ends]) : `${search.query} | ${writeConditions(ends)}`;
  return searchUrl({ ...search, query, range: { startMs: Math.floor(fromMs), endMs: Math.ceil(lastMs) + 1, lookback: "" } });
}
