// @ts-check
// Requests for the analyses of a time range, and sections that show a preliminary result first.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { asyncSection } from "../base/page.js";
import { isInUse } from "../base/poll.js";
import { buildUrl } from "../base/timerange.js";

/**
 * Render the preview of an analysis, and then its complete result.
 *
 * @template {{preview: boolean}} T
 * @param {Page} page
 * @param {(preview: boolean) => Promise<T>} load
 * @param {(result: T) => Node[]} draw
 */
export function refinedSection(page, load, draw) {
  // A refresh must not replace a complete result with a preview.
  if (page.pending)
    return asyncSection(
      page,
      load(true).then((first) => (first.preview ? load(false) : first)),
      draw,
    );
  return asyncSection(page, load(true), (first) => {
    if (!first.preview) return draw(first);
    const status = h(
      "p",
      { class: "hint", role: "status" },
      "Preliminary result; analysing the whole range…",
    );
    const content = h("div", {}, ...draw(first), status);
    load(false).then(
      (result) => {
        const show = () => content.replaceChildren(...draw(result));
        // Do not move what the user is reading or about to click.
        if (!isInUse(content) && !content.matches(":hover")) show();
        else
          status.replaceChildren(
            h("button", { type: "button", onclick: show }, "Show complete results"),
          );
      },
      (error) =>
        (status.textContent = `Preliminary result; failed to analyse the whole range: ${error.message}`),
    );
    return [content];
  });
}

/**
 * @param {"errors" | "findings"} analysis
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 * @param {{service?: string, preview?: string, words?: string, sort?: string}} [filters]
 * @returns {Promise<any>}
 */
export function getAnalysis(analysis, { startMs, endMs, environment }, signal, filters) {
  const params = {
    start: Math.floor(startMs) * 1000,
    end: Math.ceil(endMs) * 1000,
    environment,
    incidents: analysis === "findings" ? "true" : "",
    ...filters,
  };
  return getJson(buildUrl(`/api/zs/${analysis}`, params), signal);
}
