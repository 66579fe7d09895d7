// @ts-check
// What the entries of the browser's history keep, so that Back returns to the same place.

/**
 * @typedef {object} Visit
 * @property {string} key
 * @property {number} scrollY The position at which the user left.
 * @property {any} [results] What the view has loaded, in a form of its choice.
 */

/** Limits the memory for results. */
const MAX_VISITS = 30;

/** A chart takes its size shortly after its section has loaded. */
const SETTLE_MS = 2000;

/** The events with which the user takes over the scroll position. */
const INPUTS = ["wheel", "pointerdown", "keydown"];

/** @type {Map<string, Visit>} Least recently shown first. */
const visits = new Map();

/** Return the visit of the current history entry, which is new unless the user has returned. */
export function currentVisit() {
  // Not crypto.randomUUID, which plain HTTP lacks except on loopback.
  const key = history.state?.visit ?? String(Math.random());
  history.replaceState({ visit: key }, "");
  const visit = visits.get(key) ?? { key, scrollY: 0 };
  visits.delete(key);
  visits.set(key, visit);
  for (const old of [...visits.keys()].slice(0, -MAX_VISITS)) visits.delete(old);
  return visit;
}

/**
 * Add a history entry after that of `visit`.
 *
 * @param {Visit} visit
 * @param {string} url
 */
export function pushEntry({ key }, url) {
  // A view that updates its URL may have cleared the state.
  history.replaceState({ visit: key }, "");
  history.pushState(null, "", url);
}

/**
 * Scroll to where the user left a view, and stay there while its sections load.
 *
 * @param {import("./page.js").Page} page
 */
export function restoreScroll({ view, visit, signal }) {
  const top = visit.scrollY;
  if (!top || signal.aborted) return;
  // A view that is rendered again stays where it is.
  visit.scrollY = 0;
  let timer = 0;
  const stop = () => sizes.disconnect();
  const sizes = new ResizeObserver(() => {
    scrollTo(0, top);
    clearTimeout(timer);
    timer = setTimeout(() => view.querySelector("[aria-busy]") || stop(), SETTLE_MS);
  });
  sizes.observe(view);
  signal.addEventListener("abort", stop);
  for (const type of INPUTS) addEventListener(type, stop, { signal, passive: true });
}
