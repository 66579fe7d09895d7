// @ts-check
// Links from a search for words to the errors and logs that match them.

/** @import { ErrorGroups, Logs } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { LogSearch } from "../logs/params.js" */
/** @import { Search } from "./url_state.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { escapeName, number, plural } from "../base/format.js";
import { displayValue } from "../base/otlp.js";
import { buildUrl } from "../base/timerange.js";
import { getAnalysis } from "../findings/refine.js";
import { NO_FILTERS, apiParams, logsUrl } from "../logs/params.js";
import { viewParams } from "../services/urls.js";
import { findSpans, findTraces } from "./api.js";
import { CONTAINS, readConditions } from "./conditions.js";
import { environmentOf } from "./labels.js";
import { isMissing, isShort, traceDigits } from "./lookup.js";
import { unquoted } from "./tokens.js";
import { searchUrl } from "./url_state.js";

/** Counting stops here, because it loads the matches. */
const MAX_COUNTED = 100;

/** The newest matching spans, in which to look for the attribute that has a word as its value. */
const SAMPLED_SPANS = 20;

/** @typedef {[label: string, url: string] | null} Lead */

/**
 * Render the links, or nothing unless the query consists of words and possibly an environment.
 *
 * @param {Page} page
 * @param {Search} shown
 */
export function relatedLinks({ signal }, shown) {
  const all = readConditions(shown.query) ?? [];
  const environment = all.map(environmentOf).find(Boolean);
  const search = { ...shown, range: { ...shown.range, environment } };
  const conditions = all.filter((condition) => !environmentOf(condition));
  if (!conditions.length || conditions.some(({ operator }) => operator !== CONTAINS)) return "";
  const words = conditions.map(({ value }) => unquoted(value) ?? "");
  const phrases = words.map((word) => (/\s/.test(word) ? `"${word}"` : word)).join(" ");
  const element = h(
    "nav",
    { class: "related", "aria-label": "Related results", "aria-busy": "true" },
    h("span", {}, "Also matching:"),
  );
  const leads = [
    failedTraces(search, signal),
    errorGroups(search, words, signal),
    logRecords(search, { words: phrases }, "", signal),
    words.length === 1 ? taggedLogs(search, words[0], signal) : null,
    words.length === 1 ? traceWithId(words[0], signal) : null,
  ].map(async (pending) => {
    // Each link keeps its place, whichever response arrives first.
    const link = element.appendChild(h("a", { "data-nav": true, hidden: true }));
    const lead = await pending;
    if (lead) link.replaceWith(h("a", { href: lead[1], "data-nav": true }, lead[0]));
    else link.remove();
  });
  void Promise.allSettled(leads).then(() => element.removeAttribute("aria-busy"));
  return element;
}

/**
 * Return a label with a count, or without one if counting fails. The linked view reports why.
 *
 * @param {Promise<{count: number, hasMore: boolean}>} counting
 * @param {string} noun
 */
function counted(counting, noun) {
  return counting.then(
    ({ count, hasMore }) => (hasMore ? `at least ${number(count)} ${noun}s` : plural(count, noun)),
    () => `${noun}s`,
  );
}

/**
 * @param {Search} search
 * @param {AbortSignal} signal
 * @returns {Promise<Lead>}
 */
async function failedTraces(search, signal) {
  // The span that fails is rarely the one that has the id of the user.
  const query = `${search.query} && { work:outcome = failed }`;
  const counting = findTraces({ query, range: search.range }, MAX_COUNTED, "", signal).then(
    ({ items, next, isPartial }) => ({ count: items.length, hasMore: isPartial || next !== "" }),
  );
  const url = searchUrl({ ...search, query, show: "traces" });
  return [await counted(counting, "failed trace"), url];
}

/**
 * @param {Search} search
 * @param {string[]} terms
 * @param {AbortSignal} signal
 * @returns {Promise<Lead>}
 */
async function errorGroups({ range }, terms, signal) {
  const words = terms.join(" ");
  /** @type {ErrorGroups} */
  const { groups, complete } = await getAnalysis("errors", range, signal, { words });
  const count = groups.length;
  if (!count) return null;
  const label = await counted(Promise.resolve({ count, hasMore: !complete }), "error group");
  return [label, buildUrl("/errors", { status: "all", words, ...viewParams(range) })];
}

/**
 * @param {Search} search
 * @param {Partial<LogSearch>} filter
 * @param {string} suffix
 * @param {AbortSignal} signal
 * @returns {Promise<Lead>} With a suffix, null if there are none.
 */
async function logRecords({ range }, filter, suffix, signal) {
  const logSearch = { ...NO_FILTERS, ...filter, environment: range.environment ?? "", range };
  const url = buildUrl("/api/zs/logs", { ...apiParams(logSearch), limit: MAX_COUNTED });
  const counting = getJson(url, signal).then((/** @type {Logs} */ body) => ({
    count: body.logs.length,
    hasMore: Boolean(body.nextPageToken || body.partial),
  }));
  if (suffix && !(await counting).count) return null;
  return [`${await counted(counting, "log record")}${suffix}`, logsUrl(logSearch)];
}

/**
 * Find the log records that have a word in the same attribute as the spans. A search of logs for
 * words reads only their bodies.
 *
 * @param {Search} search
 * @param {string} word
 * @param {AbortSignal} signal
 * @returns {Promise<Lead>}
 */
async function taggedLogs(search, word, signal) {
  const { items } = await findSpans(search, SAMPLED_SPANS, "", signal);
  const key = items
    .flatMap(({ span }) => span.attributes ?? [])
    .find(({ key, value }) => displayValue(value).text === word && !/[\s="]/.test(key))?.key;
  if (!key) return null;
  const filter = { attributes: `${key}="${word}"` };
  return logRecords(search, filter, ` with this ${escapeName(key)}`, signal);
}

/**
 * @param {string} word
 * @param {AbortSignal} signal
 * @returns {Promise<Lead>}
 */
async function traceWithId(word, signal) {
  const digits = traceDigits(word);
  if (!digits) return null;
  if (!(await isMissing(digits, signal)))
    return [`a trace ID${isShort(digits) ? " with this prefix" : ""}`, `/trace/${digits}`];
  // The trace view explains why a trace may be missing.
  return isShort(digits) ? null : ["no stored trace has this ID", `/trace/${digits}`];
}
