// @ts-check
// Prefetch of the initial search. This module and its imports load in a small script at the top of
// the document, so the query runs while the browser loads the rest.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Found } from "./api.js" */
import { getServices } from "../base/api.js";
import { hasTags, readSearch } from "./url_state.js";
import { findSpans, findTraces } from "./api.js";
import { isMetrics } from "./tokens.js";

/** @typedef {{search: Search, found: Promise<Found<any>>, services: Promise<string[]>}} Early */

const opened = new URL(location.href);
const asking = new AbortController();
let early = ask();

/** @returns {Early | null} */
function ask() {
  // Resolving legacy tags requires the list of stored attributes.
  if (opened.pathname !== "/search" || hasTags(opened.searchParams)) return null;
  const search = readSearch(opened.searchParams, [], Date.now());
  if (isMetrics(search.query)) return null;
  const found = (search.show === "spans" ? findSpans : findTraces)(search, search.limit, "", asking.signal);
  const services = getServices(asking.signal);
  // The view reports failures once it has loaded.
  for (const answer of [found, services]) answer.catch(() => {});
  return { search, found, services };
}

/**
 * @param {Page} page
 * @returns {Early | null} The prefetched requests if the URL matches; null on later calls.
 */
export function takeEarly({ url, signal }) {
  const taken = url.href === opened.href ? early : null;
  early = null;
  if (taken) signal.addEventListener("abort", () => asking.abort());
  return taken;
}
