// @ts-check
// View context and shared loading and error states.

import { ApiError } from "./api.js";
import { h, notice } from "./dom.js";

/**
 * @typedef {object} Page
 * @property {HTMLElement} view The container to render into.
 * @property {URL} url The complete state of the view.
 * @property {import("./visits.js").Visit} visit What its history entry keeps.
 * @property {AbortSignal} signal Aborted on navigation.
 * @property {(url: string) => void} navigate Navigates within the UI.
 * @property {Promise<unknown>[]} [pending] Set during a background refresh, to collect the requests of the sections.
 */

/** @param {string} name The name of the view or its subject. */
export function setTitle(name) {
  document.title = `${name} · ZeroState`;
}

/**
 * @param {string} title
 * @param {HTMLElement | null} link Link to the full view.
 * @param {...import("./dom.js").Child} content
 */
export function card(title, link, ...content) {
  return h(
    "section",
    { class: "card" },
    h("div", { class: "card-head" }, h("h2", {}, title), link),
    ...content,
  );
}

/**
 * Render an error notice with a retry button.
 *
 * @param {unknown} error
 * @param {Page} page
 * @param {string} [title]
 */
export function errorNotice(error, page, title = "Request failed") {
  const message = error instanceof Error ? error.message : String(error);
  const isUnreachable = error instanceof ApiError && error.status === 0;
  return notice(
    "error",
    title,
    h("p", {}, message),
    isUnreachable &&
      h("p", {}, "If the stack has stopped, start it with ", h("code", {}, "zerostate up"), "."),
    h("button", { type: "button", onclick: () => page.navigate(page.url.href) }, "Retry"),
  );
}

/**
 * Render a section when its data arrives. Sections load and fail independently.
 *
 * @template T
 * @param {Page} page
 * @param {Promise<T>} data
 * @param {(data: T) => (Node | string)[]} draw
 * @param {string} [className]
 */
export function asyncSection(page, data, draw, className = "") {
  const element = h(
    "div",
    { class: className, "aria-busy": "true" },
    h("p", { class: "loading" }, "Loading…"),
  );
  const drawn = data.then(
    (value) => page.signal.aborted || element.replaceChildren(...draw(value)),
  );
  page.pending?.push(drawn);
  drawn
    .catch((error) => {
      if (!page.signal.aborted) element.replaceChildren(errorNotice(error, page));
    })
    .finally(() => element.removeAttribute("aria-busy"));
  return element;
}
