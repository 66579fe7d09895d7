// @ts-check
// The age of the stored incidents and error groups that a view shows, and their update once the
// evaluation has caught up with the moment at which the view was opened.

/** @import { EvaluationState } from "../../responses.js" */
import { getJson } from "./api.js";
import { h } from "./dom.js";
import { isInUse } from "./poll.js";

const POLL_MS = 500;

/** Rounds are at most 20 s apart, so older results mean that the evaluation lags. */
const STALE_S = 45;

/** @param {EvaluationState} state */
export function stateText({ progress, ageSeconds }) {
  if (progress !== undefined)
    return `Evaluating the stored telemetry: ${Math.floor(progress * 100)}% done. Incidents may be missing until then.`;
  const age =
    ageSeconds < 120 ? `${Math.round(ageSeconds)} s` : `${Math.round(ageSeconds / 60)} min`;
  return ageSeconds > STALE_S ? `Incidents and error groups are ${age} old.` : "";
}

/**
 * Return what a response lists, without the figures that change with every request.
 *
 * @param {{state?: string, incidents?: {id: string}[], groups?: {id: string}[]}} body
 */
const outlineOf = ({ state, incidents, groups }) =>
  String([state, (incidents ?? groups ?? []).map(({ id }) => id).sort()]);

/**
 * Return the function through which a view reads stored results.
 *
 * @param {HTMLElement} view
 * @param {AbortSignal} signal
 * @param {() => void} reload
 * @returns {(load: () => Promise<any>, isRefresh: boolean) => Promise<any>}
 */
export function storedReader(view, signal, reload) {
  const banner = /** @type {HTMLElement} */ (document.getElementById("evaluation"));
  const show = (/** @type {string} */ text) => {
    // A screen reader announces every assignment.
    if (banner.textContent !== text) banner.textContent = text;
    banner.hidden = !text;
  };
  /** @type {Promise<EvaluationState | null> | null} The requests of a view share one check. */
  let checking = null;
  const check = () =>
    (checking ??= getJson("/api/zs/evaluation", signal)
      .then((state) => (show(stateText(state)), state))
      .catch(() => null)
      .finally(() => (checking = null)));
  let hasRefreshed = false;
  /** @type {(load: () => Promise<any>, shown: string, askedMs: number) => Promise<void>} */
  const follow = async (load, shown, askedMs) => {
    for (let isBehind = true; isBehind;) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      // A live view updates itself.
      const state = hasRefreshed ? null : await check();
      if (!state) return;
      isBehind = state.ageSeconds * 1000 > performance.now() - askedMs;
    }
    if (outlineOf(await load()) === shown || signal.aborted) return;
    if (!scrollY && ![...view.children].some(isInUse)) return reload();
    show("Newer results are available. ");
    banner.append(h("button", { type: "button", class: "link", onclick: reload }, "Show them"));
  };
  show("");
  return async (load, isRefresh) => {
    hasRefreshed ||= isRefresh;
    // The state comes first, because a round may end between the two requests.
    const [state, askedMs] = [await check(), performance.now()];
    const body = await load();
    if (state && !state.current && (body.incidents ?? body.groups))
      follow(load, outlineOf(body), askedMs).catch(() => {});
    return body;
  };
}
