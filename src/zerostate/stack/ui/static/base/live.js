// @ts-check
// Automatic refresh of a view with a relative time range.

/** @import { Page } from "./page.js" */
import { sharingSignal } from "./api.js";
import { h } from "./dom.js";
import { isInUse, poll } from "./poll.js";

const INTERVAL_MS = 5000;

/**
 * @typedef {(isForced: boolean) => boolean} Update Shows new data, except where that would disturb
 *   the user; returns whether all of it is shown.
 */

/** Applies to all views until the page is reloaded. */
let isPaused = false;

/**
 * Refresh a view periodically, and render the controls.
 *
 * @param {Page} page
 * @param {(page: Page) => Promise<Update | null>} load Resolves to null if nothing has changed. It
 *   receives a page whose `pending` list collects the requests of its sections.
 */
export function liveControl(page, load) {
  /** @type {Update | null} */
  let held = null;
  let heldAt = new Date();
  let loadedAt = heldAt;
  const apply = (/** @type {boolean} */ isForced) => {
    if (held?.(isForced)) held = null;
    if (!held) loadedAt = heldAt;
    // The button keeps its space, so that the layout never shifts.
    showHeld.classList.toggle("idle", !held);
  };
  const showHeld = h(
    "button",
    { type: "button", class: "link idle", onclick: () => apply(true) },
    "Show updates",
  );
  const age = h("small", { class: "hint" });
  const toggle = h("button", {
    type: "button",
    class: "live-toggle",
    onclick: () => ((isPaused = !isPaused), label()),
  });
  const label = (/** @type {Error | null} */ error = null) => {
    age.textContent = isPaused || error ? `As of ${loadedAt.toTimeString().slice(0, 8)}` : "";
    toggle.textContent = isPaused ? "Paused" : error ? "Retrying" : "Live";
    toggle.title = isPaused
      ? "Resume automatic refresh"
      : error
        ? `Refresh failed: ${error.message}`
        : "Pause automatic refresh";
    toggle.dataset.state = toggle.textContent.toLowerCase();
  };
  const signal = sharingSignal(page.signal, INTERVAL_MS / 1000);
  const refresh = async () => {
    if (isPaused) return true;
    const update = await load({ ...page, signal, pending: [] });
    if (isPaused || page.signal.aborted) return true;
    [held, heldAt] = [update, new Date()];
    apply(false);
    return true;
  };
  label();
  void poll(page.signal, refresh, label, INTERVAL_MS);
  return h("span", { class: "live" }, showHeld, age, toggle);
}

/**
 * Return whether the user points at, has expanded or has selected a part of `element`, or has scrolled.
 *
 * @param {Element} element
 */
function isBeingRead(element) {
  return (
    scrollY > 0 ||
    element.matches(":hover") ||
    isInUse(element) ||
    element.querySelector("details[open]") !== null
  );
}

/**
 * Replace the content of `element`, unless it is being read.
 *
 * @param {Element} element
 * @param {boolean} hasChanged Unchanged data is redrawn too, because of its relative times.
 * @param {() => Node[]} draw
 * @returns {Update}
 */
export function contentUpdate(element, hasChanged, draw) {
  return (isForced) => {
    if (!isForced && isBeingRead(element)) return !hasChanged;
    element.replaceChildren(...draw());
    return true;
  };
}

/**
 * Update the cards whose content has changed, unless that would move or replace a card in use.
 *
 * @param {Element[]} cards Modified in place.
 * @param {Element[]} next
 * @returns {Update}
 */
export function cardUpdate(cards, next) {
  return (isForced) => {
    const isUsed = (/** @type {Element} */ card) =>
      card.matches(":hover, :has(details[open])") || isInUse(card);
    // After scrolling, the cards that start on the screen must stay in place, too.
    const anchors = isForced
      ? []
      : cards.filter(
          (card) => isUsed(card) || (scrollY > 0 && card.getBoundingClientRect().top >= 0),
        );
    const positions = () => String(anchors.map((card) => card.getBoundingClientRect().top));
    let isComplete = true;
    for (const [at, card] of cards.entries()) {
      if (card === next[at] || card.isEqualNode(next[at])) continue;
      if (!isForced && isUsed(card)) {
        isComplete = false;
        continue;
      }
      const before = positions();
      const swap = (/** @type {Element} */ from, /** @type {Element} */ to) => {
        from.replaceWith(to);
        cards[at] = to;
        if (anchors.includes(from)) anchors[anchors.indexOf(from)] = to;
      };
      swap(card, next[at]);
      if (positions() === before) continue;
      swap(next[at], card);
      isComplete = false;
    }
    return isComplete;
  };
}
