// @ts-check
// A notice that service metrics are computed after the stack's own sampling.

import { getJson } from "../base/api.js";
import { h } from "../base/dom.js";

/** The last known state, so that a refreshed view does not flicker. */
let isSampling = false;

/**
 * @param {AbortSignal} signal
 * @returns {HTMLElement} Hidden unless a pipeline has sampled out spans since the stack started.
 */
export function samplingNotice(signal) {
  const text =
    "This stack samples traces. These figures are computed from stored spans, after sampling; only those marked ~ are extrapolated.";
  const element = h("p", { class: "hint", hidden: !isSampling }, text);
  getJson("/api/zs/ledger", signal).then(
    ({ sampledOutSpans }) => {
      isSampling = Object.values(sampledOutSpans ?? {}).some(Boolean);
      element.hidden = !isSampling;
    },
    () => {},
  );
  return element;
}
