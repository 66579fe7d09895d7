// @ts-check
// Prefetch of the initial search. This module and its imports load in a small script at the top of
// the document, so the query runs while the browser loads the rest.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { ResultPage } from "./api.js" */
import { getServices } from "../base/api.js";
import { routePath } from "../base/prefix.js";
import { hasTags, readSearch } from "./url_state.js";
import { findSpans, findTraces } from "./api.js";
import { isMetrics } from "./tokens.js";

/** @typedef {{search: Search, resultPage: Promise<ResultPage<any>>, services: Promise<string[]>}} Prefetch */

const opened = new URL(location.href);
const controller = new AbortController();
let prefetch = startPrefetch();

/** @returns {Prefetch | null} */
function startPrefetch() {
  // Resolving legacy tags requires the list of stored attributes.
  if (routePath(opened) !== "/search" || hasTags(opened.searchParams)) return null;
  const search = readSearch(opened.searchParams, [], Date.now());
  if (isMetrics(search.query)) return null;
  const resultPage = (search.show === "spans" ? findSpans : findTraces)(
    search,
    search.limit,
    "",
    controller.signal,
  );
  const services = getServices(controller.signal);
  // The view reports failures once it has loaded.
  for (const request of [resultPage, services]) request.catch(() => {});
  return { search, resultPage, services };
}

/**
 * @param {Page} page
 * @returns {Prefetch | null} The prefetched requests if the URL matches; null on later calls.
 */
export function takePrefetch({ url, signal }) {
  const taken = url.href === opened.href ? prefetch : null;
  prefetch = null;
  if (taken) signal.addEventListener("abort", () => controller.abort());
  return taken;
}
