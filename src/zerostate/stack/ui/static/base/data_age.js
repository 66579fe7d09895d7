// @ts-check
// The age of the published responses that a view shows, and the view's update if they are outdated.

import { h } from "./dom.js";
import { isInUse } from "./poll.js";

/** A view that refreshes every 5 s is normally younger. */
const SHOWN_AGE_S = 10;

/** Views are published at least 20 s apart, so an older one has had no viewer. */
const OUTDATED_S = 45;

const POLL_MS = 2000;

/**
 * @typedef {object} Received
 * @property {string} name The request without its time range.
 * @property {number} ageS
 * @property {boolean} isRefresh
 * @property {() => Promise<number>} repeat Repeats the request, and resolves to the new age.
 */

/**
 * Return the listener for the responses of a view.
 *
 * @param {HTMLElement} view
 * @param {AbortSignal} signal
 * @param {() => void} reload
 * @returns {(received: Received) => void}
 */
export function ageListener(view, signal, reload) {
  const label = /** @type {HTMLElement} */ (document.getElementById("data-age"));
  /** @type {Map<string, number>} The time of each response that is old enough to be stated. */
  const timesMs = new Map();
  const show = () => {
    label.hidden = !timesMs.size;
    const oldest = new Date(Math.min(...timesMs.values()));
    label.textContent = label.hidden ? "" : `Data as of ${oldest.toTimeString().slice(0, 8)}`;
  };
  let outdated = 0;
  const follow = async (/** @type {Received} */ { repeat }) => {
    outdated += 1;
    do {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      // A live view updates itself.
      if (signal.aborted || view.querySelector(".live")) return;
    } while (document.hidden || (await repeat()) > OUTDATED_S);
    outdated -= 1;
    if (outdated || signal.aborted) return;
    if (!scrollY && ![...view.children].some(isInUse)) return reload();
    label.append(" ", h("button", { type: "button", class: "link", onclick: reload }, "Update"));
  };
  let hasRefreshed = false;
  show();
  return (received) => {
    const { name, ageS, isRefresh } = received;
    if (signal.aborted) return;
    // A refresh may differ from the first request, for example by omitting a preview.
    if (isRefresh && !hasRefreshed) timesMs.clear();
    hasRefreshed ||= isRefresh;
    if (ageS > SHOWN_AGE_S) timesMs.set(name, Date.now() - ageS * 1000);
    else timesMs.delete(name);
    show();
    if (ageS > OUTDATED_S && !isRefresh) follow(received).catch(() => {});
  };
}
