// @ts-check
// Gaps: the facts that a service does not send, shown where their absence would mislead.

/** @import { Gap, Gaps } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { escapeName, plural } from "../base/format.js";
import { card } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";

/** More gaps would bury the view that they accompany. */
const MAX_IN_NOTE = 3;

/**
 * Fetch gaps. Never rejects, because a view is useful without them.
 *
 * @param {Page} page
 * @param {TimeRange} range
 * @param {string} service Empty for all.
 * @param {string[]} [kinds] Empty for all.
 * @returns {Promise<Gap[]>}
 */
export function getGaps(page, { startMs, endMs, environment }, service, kinds = []) {
  const url = buildUrl("/api/zs/gaps", {
    start: Math.floor(startMs) * 1000,
    end: Math.ceil(endMs) * 1000,
    environment,
    service,
    kinds: kinds.join(","),
  });
  return getJson(url, page.signal).then(
    (/** @type {Gaps} */ { gaps }) => gaps,
    () => [],
  );
}

/** @type {(gaps: Promise<Gap[]>, ...kinds: string[]) => Promise<Gap[]>} */
export const ofKinds = async (gaps, ...kinds) =>
  (await gaps).filter(({ kind }) => kinds.includes(kind));

/**
 * Render the first gaps, once they are known.
 *
 * @param {Page} page
 * @param {Promise<Gap[]>} gaps
 * @param {...Node} fallback Shown unless there are gaps.
 */
export function gapNote(page, gaps, ...fallback) {
  return whenFound(page, gaps, fallback, (found) => gapList(found, MAX_IN_NOTE));
}

/**
 * Render all gaps as a card, if there are any.
 *
 * @param {Page} page
 * @param {Promise<Gap[]>} gaps
 */
export function gapCard(page, gaps) {
  return whenFound(page, gaps, [], (found) =>
    card("Telemetry not received", null, gapList(found, found.length)),
  );
}

/**
 * @param {Page} page
 * @param {Promise<Gap[]>} gaps
 * @param {Node[]} fallback
 * @param {(found: Gap[]) => Node} draw
 */
function whenFound(page, gaps, fallback, draw) {
  const element = h("div", { class: "gap-part" }, ...fallback);
  const drawn = gaps.then((found) => {
    if (found.length) element.replaceChildren(draw(found));
  });
  page.pending?.push(drawn);
  return element;
}

/**
 * @param {Gap[]} gaps
 * @param {number} limit
 */
function gapList(gaps, limit) {
  const items = gaps
    .slice(0, limit)
    .map(({ text, remedy }) =>
      h("li", {}, h("bdi", {}, escapeName(text)), h("p", { class: "hint" }, remedy)),
    );
  const others = gaps.length - items.length;
  return h(
    "ul",
    { class: "gaps", "data-testid": "gaps" },
    ...items,
    others > 0 &&
      h("li", { class: "hint" }, `The pages of the services list ${plural(others, "more gap")}.`),
  );
}
