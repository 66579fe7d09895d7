// @ts-check
// The history of an error group, which does not depend on the time range.

/** @import { ErrorGroupHistory } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { h, notice, untrustedText } from "../base/dom.js";
import { ago, dateTime } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { PREFIX } from "../base/prefix.js";
import { buildUrl, rangeParams } from "../base/timerange.js";

/** The time range around its last occurrence in which a linked group is shown. */
const BEFORE_MS = 3_600_000;
const AFTER_MS = 60_000;

/** @param {ErrorGroupHistory} history */
export function historyList({ environments }) {
  /** @type {(label: string, timeNs: string, version: string) => HTMLElement} */
  const occurrence = (label, timeNs, version) =>
    h(
      "small",
      { title: dateTime(BigInt(timeNs)) },
      `${label} ${ago(BigInt(timeNs), Date.now())}`,
      version && " in version ",
      version && untrustedText(version),
    );
  const items = environments.map((each) =>
    h(
      "li",
      {},
      untrustedText(each.environment, "", "No environment"),
      occurrence("first", each.firstSeenUnixNano, each.firstVersion),
      occurrence("last", each.lastSeenUnixNano, each.lastVersion),
    ),
  );
  return h("ul", { "data-testid": "error-history" }, ...items);
}

/**
 * Go to the last occurrence of a linked group that the time range lacks, or explain why there is none.
 *
 * @param {Page} page
 * @param {TimeRange} range
 * @param {string} group
 */
export function missingGroup(page, range, group) {
  const request = getJson(`/api/zs/errors/${encodeURIComponent(group)}/history`, page.signal);
  return asyncSection(page, request, (/** @type {ErrorGroupHistory} */ history) => {
    const lastMs = Math.max(
      ...history.environments.map(({ lastSeenUnixNano }) =>
        Number(BigInt(lastSeenUnixNano) / 1_000_000n),
      ),
    );
    if (!history.environments.length) {
      const reason = history.complete
        ? "Its data has expired or was deleted."
        : "The history of errors is still being built. Reload this page later.";
      return [notice("empty", "The linked error is not available", h("p", {}, reason))];
    }
    if (range.startMs <= lastMs && lastMs <= range.endMs && !range.environment) {
      return [notice("empty", "The traces of the linked error have expired", historyList(history))];
    }
    const target = buildUrl("/errors", {
      group,
      ...rangeParams({ startMs: lastMs - BEFORE_MS, endMs: lastMs + AFTER_MS, lookback: "" }),
    });
    // A link from a notification has no range. One that the user chose must stay.
    if (page.url.searchParams.size === 1) {
      window.history.replaceState(null, "", PREFIX + target);
      page.navigate(target);
    }
    return [
      notice(
        "empty",
        "The linked error did not occur in this time range",
        h("p", {}, h("a", { href: target, "data-nav": true }, "Show its last occurrence")),
      ),
    ];
  });
}
