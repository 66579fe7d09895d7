// @ts-check
// Live progress of a task: its phase, elapsed time and standard error.

/** @import { TaskProgress, TaskSummary } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, untrustedText } from "../base/dom.js";
import { duration, escapeValue, truncate } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { poll } from "../base/poll.js";

const MAX_LINES = 12;
const MAX_LIST_CHARS = 60;

/** Length of a line above which standard error wraps instead of scrolling. */
const MAX_UNWRAPPED_CHARS = 160;

/**
 * @param {{stderr?: string | null}} progress
 * @param {number} count
 */
function lastLines({ stderr }, count) {
  return stderr?.trim()
    ? stderr
        .trimEnd()
        .split(/\r\n|[\r\n]/)
        .slice(-count)
    : [];
}

/**
 * Render the phase and the last line of standard error, for a table cell.
 *
 * @param {TaskProgress} progress
 */
export function progressSummary(progress) {
  const [last = ""] = lastLines(progress, 1);
  // The end of a line is its newest part.
  const line = last.length > MAX_LIST_CHARS ? `…${last.slice(-MAX_LIST_CHARS)}` : last;
  return h(
    "small",
    { class: "task-phase" },
    ` ${progress.isStopped ? "stopped while " : ""}${progress.phase}`,
    progress.reason &&
      h("span", {}, ": ", untrustedText(truncate(progress.reason, MAX_LIST_CHARS))),
    line && h("code", {}, untrustedText(line.trim())),
  );
}

/** @param {TaskSummary} task */
export function progressCard({ progress, executor, traceId }) {
  if (!progress) return null;
  const phase = h(
    "a",
    { href: `/trace/${traceId}?span=${progress.spanId}`, "data-nav": true },
    progress.phase,
  );
  return h(
    "section",
    { class: "card task-progress", "data-testid": "progress" },
    h(
      "h2",
      {},
      progress.isStopped ? "Stopped while " : "Current phase: ",
      phase,
      " ",
      h(
        "small",
        {},
        `${progress.isStopped ? "last reported after" : "for"} ${duration(Number(progress.elapsedNano))}`,
      ),
    ),
    progress.reason && h("p", {}, "Waiting: ", untrustedText(progress.reason)),
    !progress.reason && executor && h("p", {}, "Executor: ", peerName(executor)),
    stderrFigure(progress, MAX_LINES),
  );
}

/**
 * @param {{stderr?: string | null}} source
 * @param {number} [count] Number of lines to show.
 */
export function stderrFigure(source, count = Infinity) {
  const lines = lastLines(source, count);
  // Wrapping separates a traceback's markers from their line, so only long lines cause it.
  const wraps = lines.some((line) => line.length > MAX_UNWRAPPED_CHARS);
  return (
    lines.length > 0 &&
    h(
      "figure",
      { class: "task-stderr" },
      h("figcaption", { class: "hint" }, "Standard error (tail)"),
      h("pre", { tabindex: 0, class: wraps ? "wrapped" : "" }, escapeValue(lines.join("\n"))),
    )
  );
}

/**
 * Poll until `refresh` returns false, and return an element that reports failed refreshes.
 *
 * @param {Page} page
 * @param {() => Promise<boolean>} refresh
 */
export function keepFresh(page, refresh) {
  const status = h("p", { class: "hint", "aria-live": "polite" });
  void poll(page.signal, refresh, (error) =>
    status.replaceChildren(error ? `Refresh failed: ${error.message}` : ""),
  );
  return status;
}

/**
 * Show the page again once `load` succeeds, and return a hint about that. A command prints
 * its link before the spans have been exported.
 *
 * @param {Page} page
 * @param {() => Promise<unknown>} load
 * @param {(page: Page) => Promise<void>} show
 */
export function showOnArrival(page, load, show) {
  const refresh = async () => {
    await load();
    if (!page.signal.aborted) await show(page);
    return false;
  };
  // Failures are expected until then, and the page already shows the first one.
  void poll(page.signal, refresh, () => {});
  return h(
    "p",
    {},
    "Its spans have not arrived yet or have expired. This page refreshes when they arrive.",
  );
}
