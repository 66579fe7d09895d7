// @ts-check
// The lines around a log record, from the same process.

/** @import { Log, SurroundingLogs } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";
import { errorNotice } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { logList } from "./rows.js";

/** The lines on each side after each click, up to the limit of the API. */
const LINES = [5, 25, 200];

/**
 * Render a button that loads the lines around a record.
 *
 * @param {Page} page
 * @param {Log} log
 * @param {number} duplicate The number of newer records that are identical to it.
 * @param {import("./rows.js").RowOptions} options
 */
export function surroundingLines(page, log, duplicate, options) {
  const lines = h("div", { "aria-live": "polite" });
  const button = h("button", { type: "button" }, "Show surrounding lines");
  let step = 0;
  button.addEventListener("click", async () => {
    button.disabled = true;
    const params = { service: log.service, id: log.id, duplicate, lines: LINES[step] };
    try {
      /** @type {SurroundingLogs} */
      const context = await getJson(buildUrl("/api/zs/logs/context", params), page.signal);
      lines.replaceChildren(...contextParts(context, options));
      const isFull = Math.max(context.before.length, context.after.length) === LINES[step];
      step += 1;
      button.textContent = "Show more lines";
      if (!isFull || step === LINES.length) button.remove();
    } catch (error) {
      if (!page.signal.aborted) lines.replaceChildren(errorNotice(error, page));
    }
    button.disabled = false;
  });
  return h("div", { class: "log-context", "data-testid": "log-context" }, lines, button);
}

/**
 * @param {SurroundingLogs} context
 * @param {import("./rows.js").RowOptions} options
 */
function contextParts({ before, log, after, partial }, options) {
  const list = logList([...before, log, ...after], { ...options, hasService: false });
  list.children[before.length].setAttribute("aria-current", "true");
  const hint = "Records of the same process within an hour, oldest first.";
  return [h("p", { class: "hint" }, hint, partial ? " Some could not be read." : ""), list];
}
