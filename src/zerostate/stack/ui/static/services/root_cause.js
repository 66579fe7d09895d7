// @ts-check
// Root cause panel: finds the attributes that distinguish a selection from its baseline.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Choice, Comparison, Times } from "./causes.js" */
/** @import { History, Operation } from "./data.js" */
/** @import { Scope } from "./queries.js" */
import { getJson } from "../base/api.js";
import { h, outside } from "../base/dom.js";
import { part } from "../base/page.js";
import { choiceOf, mostVarying, questionOf } from "./causes.js";
import { getMeasuredOperations } from "./data.js";
import { differences } from "./differences.js";
import { moment, time } from "./figures.js";
import { readRegion } from "./heat.js";
import { serviceUrl, withParams } from "./urls.js";
import { conditionsOf } from "./queries.js";
import { stepsOf } from "./steps.js";
import { chosenVersions, versionFigures, versionPicker, versionTable, versionsOf } from "./versions.js";

/** Number of spans that can be scanned in about a second. */
const SPANS_AT_ONCE = 1_500_000;

/** Enough steps to approximate the range; only their totals are used. */
const STEPS = 40;

/** @type {[Choice, string][]} */
const CHOICES = [
  ["slow", "Slow vs. normal"],
  ["errors", "Errors vs. successes"],
  ["day", "Day over day"],
  ["versions", "By version"],
];

/**
 * Estimate the longest time window in which every span can be scanned.
 *
 * @param {AbortSignal} signal
 * @param {number} [effort] Cost per span relative to a plain scan.
 * @returns {Promise<number>} In ms.
 */
export async function longestTime(signal, effort = 1) {
  const most = SPANS_AT_ONCE / effort;
  const { store } = await getJson("/api/zs/ledger", signal);
  const keptMs = Date.now() - (store?.oldestNs ?? 0) / 1e6;
  return store?.spans > most ? Math.max(60_000, (keptMs * most) / store.spans) : Infinity;
}

/** @param {Times} times The part of the range that was compared. */
export function onlyPart({ startMs, endMs }) {
  return h("p", { class: "service-hint" }, `Comparison limited to ${moment(startMs)} – ${moment(endMs)}: the full range contains too many spans.`);
}

/**
 * @param {Operation} step
 * @param {Scope} scope
 * @param {TimeRange} range
 */
function lookAt({ operation, kind, p50, p95 }, { service }, range) {
  const href = withParams(new URL(serviceUrl({ service, operation, kind }, range), location.href), { compare: "slow" });
  return h("p", {}, "The cause may be in a child operation. ", h("a", { href, "data-nav": true }, outside(operation)), ` has the widest latency spread: p50 ${time(p50)}, p95 ${time(p95)}.`);
}

/**
 * @param {Page} page
 * @param {object} given
 * @param {Scope} given.scope
 * @param {TimeRange} given.range
 * @param {History} given.history
 * @param {boolean} given.receives See `conditionsOf`.
 * @param {(url: string) => void} given.choose Switches to another comparison.
 * @returns {HTMLElement}
 */
export function comparison(page, { scope, range, history, receives, choose }) {
  const url = new URL(location.href);
  const region = readRegion(url.searchParams);
  const choice = choiceOf(url.searchParams, history);
  const conditions = conditionsOf(scope, receives);
  const tabs = [...(region ? [/** @type {[Choice, string]} */ (["region", "Selection vs. baseline"])] : []), ...CHOICES].map(([key, title]) => {
    const href = withParams(url, { compare: key === "region" ? "" : key, version: "", with: "" });
    const onclick = (/** @type {Event} */ event) => {
      const { ctrlKey, metaKey, shiftKey } = /** @type {MouseEvent} */ (event);
      if (ctrlKey || metaKey || shiftKey) return;
      event.preventDefault();
      choose(href);
    };
    return h("a", { href, onclick, "aria-current": key === choice ? "true" : null }, title);
  });
  const answer = async () => {
    const mostMs = await longestTime(page.signal);
    const versions = choice === "versions" ? await versionsOf(url.searchParams, conditions, range, page.signal) : [];
    const pair = chosenVersions(url.searchParams, versions);
    const question = questionOf(choice, { scope: conditions, range, mostMs, history, region, versions: pair });
    const found = question && (await getJson(`/api/zs/compare?${new URLSearchParams(question.params)}`, page.signal));
    const figures = pair && question ? await versionFigures(question, page.signal) : [];
    const isOpen = choice === "slow" && scope.operation === undefined && found?.attributes.every((/** @type {{restatesSelection: boolean}} */ one) => one.restatesSelection);
    const step = isOpen ? mostVarying(await getMeasuredOperations(scope.service, stepsOf(range, STEPS), page.signal)) : undefined;
    return { step, versions, pair, figures, question, found: /** @type {Comparison | null} */ (found), isPart: mostMs < range.endMs - range.startMs };
  };
  return h(
    "div",
    { class: "why" },
    h("nav", { class: "tabs", "aria-label": "Comparison" }, ...tabs),
    part(page, answer(), ({ step, versions, pair, figures, question, found, isPart }) => [
      pair ? versionPicker(url, versions, pair, choose) : "",
      pair ? versionTable(pair, figures) : "",
      question && found ? differences(question, found, conditions) : h("p", { class: "service-hint" }, "Fewer than two versions in this time range. Versions come from the service.version resource attribute."),
      step ? lookAt(step, scope, range) : "",
      isPart && question ? onlyPart(question.times) : "",
    ]),
  );
}
