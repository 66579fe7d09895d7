// @ts-check
// Empty states for trace search, with suggested alternatives.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
import { getOldest } from "../base/api.js";
import { h, notice } from "../base/dom.js";
import { ago, dateMinute } from "../base/format.js";
import { LOOKBACKS } from "../base/timerange.js";
import { doctorCommand } from "../home/commands.js";
import { searchUrl } from "./url_state.js";
import { findSpans } from "./api.js";
import { readDraft, writeDraft } from "./calls.js";
import { CONTAINS, readConditions, writeCondition } from "./conditions.js";
import { spanPoint } from "./spans.js";
import { spanSelectorOf } from "./tokens.js";

/** Lookback limit for queries that must evaluate entire traces or search for words, which is slow. */
const MAX_SLOW_MS = 86_400_000;

/** Margin around the most recent match in the suggested time range. */
const AROUND_MS = 5 * 60_000;

export function noSpansYet() {
  return notice(
    "empty",
    "No traces yet",
    h(
      "p",
      {},
      "Set ",
      h("code", {}, "OTEL_EXPORTER_OTLP_ENDPOINT"),
      " in your service to the endpoint printed at startup.",
      " The default is ",
      h("code", {}, `http://${location.hostname}:4318`),
      ".",
    ),
    h(
      "p",
      {},
      h("code", {}, doctorCommand(location.origin)),
      " sends a test span and diagnoses export problems.",
    ),
  );
}

/**
 * @param {Page} page
 * @param {Search} search
 */
export function noMatch(page, search) {
  const label = LOOKBACKS.find(([key]) => key === search.range.lookback)?.[1];
  const list = h(
    "ul",
    { class: "alternatives", "aria-busy": "true" },
    h("li", { class: "loading" }, "Looking for alternatives…"),
  );
  void alternatives(page, search)
    .then((entries) => list.replaceChildren(...entries))
    .catch(() => list.replaceChildren())
    .finally(() => list.removeAttribute("aria-busy"));
  return notice(
    "empty",
    label ? `No results in the last ${label}` : "No results in this time range",
    list,
  );
}

/**
 * Suggest searches that have results: another time range, or one condition fewer.
 *
 * @param {Page} page
 * @param {Search} search
 * @returns {Promise<HTMLElement[]>}
 */
async function alternatives(page, search) {
  const oldestMs = Number((await getOldest(page.signal)) / 1_000_000n);
  const { calls = null, conditions = [] } = readDraft(search.query) ?? {};
  const isFast =
    readConditions(search.query)?.length &&
    conditions.every(({ operator }) => operator !== CONTAINS);
  const sinceMs = isFast ? oldestMs : Math.max(oldestMs, Date.now() - MAX_SLOW_MS);
  const newest = async (/** @type {string} */ query, /** @type {Search["range"]} */ range) => {
    const { items } = await findSpans({ query, range }, 1, "", page.signal);
    return items.length ? spanPoint(items[0]) : null;
  };
  const others = await Promise.all(
    conditions.map(async (left) => {
      const query = writeDraft({ calls, conditions: conditions.filter((item) => item !== left) });
      const hasMatch = conditions.length > 1 && (await newest(query, search.range));
      const condition = writeCondition(left);
      return (
        hasMatch &&
        alternativeLink(
          "Search without ",
          h("code", {}, condition),
          searchUrl({ ...search, query }),
        )
      );
    }),
  );
  const last = await newest(spanSelectorOf(search.query), {
    startMs: sinceMs,
    endMs: Date.now(),
    lookback: "",
  });
  const entries = others.filter((item) => item !== false && item !== null);
  if (last) {
    const range = { startMs: last.atMs - AROUND_MS, endMs: last.atMs + AROUND_MS, lookback: "" };
    const atNs = BigInt(Math.floor(last.atMs)) * 1_000_000n;
    entries.unshift(
      alternativeLink(
        "Most recent match: ",
        h("time", {}, `${ago(atNs, Date.now())}, ${dateMinute(atNs)}`),
        searchUrl({ ...search, range }),
      ),
    );
  } else {
    const since = dateMinute(BigInt(sinceMs) * 1_000_000n);
    entries.unshift(
      h(
        "li",
        {},
        sinceMs === oldestMs
          ? `No matches in any stored trace (oldest: ${since}).`
          : `No matches since ${since}.`,
      ),
    );
  }
  if (search.range.endMs < oldestMs)
    entries.unshift(
      h("li", {}, "The traces of this time range have expired, or were never stored."),
    );
  return entries;
}

/**
 * @param {string} text
 * @param {HTMLElement} what
 * @param {string} url
 */
function alternativeLink(text, what, url) {
  return h("li", {}, h("a", { href: url, "data-nav": true }, text, what));
}
