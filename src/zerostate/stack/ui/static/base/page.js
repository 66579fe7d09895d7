// @ts-check
// What every view is given, and how it reads and reports.

import { ApiError } from "./api.js";
import { h, notice } from "./dom.js";

/**
 * @typedef {object} Page
 * @property {HTMLElement} view Where to draw.
 * @property {URL} url All that a view knows about what to show.
 * @property {AbortSignal} signal Aborted when the reader goes elsewhere.
 * @property {(url: string) => void} navigate To another address of this page.
 */

/** @param {string} name Of the view, or of what it shows. */
export function setTitle(name) {
  document.title = `${name} · ZeroState`;
}

/**
 * Why a view, or a part of it, is not there, and what to do.
 *
 * @param {unknown} error
 * @param {Page} page
 * @param {string} [title]
 */
export function failure(error, page, title = "Request failed") {
  const message = error instanceof Error ? error.message : String(error);
  const isSilent = error instanceof ApiError && error.status === 0;
  return notice(
    "error",
    title,
    h("p", {}, message),
    isSilent && h("p", {}, "If the stack has stopped, start it with ", h("code", {}, "zerostate up"), "."),
    h("button", { type: "button", onclick: () => page.navigate(page.url.href) }, "Retry"),
  );
}

/**
 * A part of a view that comes when its data does. The other parts do not wait for it, and
 * it alone fails.
 *
 * @template T
 * @param {Page} page
 * @param {Promise<T>} data
 * @param {(data: T) => (Node | string)[]} draw
 * @param {string} [className]
 */
export function part(page, data, draw, className = "") {
  const element = h("div", { class: className, "aria-busy": "true" }, h("p", { class: "loading" }, "Loading…"));
  data
    .then((value) => element.replaceChildren(...draw(value)))
    .catch((error) => {
      if (!page.signal.aborted) element.replaceChildren(failure(error, page));
    })
    .finally(() => element.removeAttribute("aria-busy"));
  return element;
}
