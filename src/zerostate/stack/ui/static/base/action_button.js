// @ts-check
// Buttons that change something on the server.

/** @import { Prop } from "./dom.js" */
import { h } from "./dom.js";

/**
 * Create a button that acts once per gesture, and not while its action is in progress.
 *
 * It ignores the second click of a double click even if the first was on another element, so the
 * button that an action reveals under the pointer, such as a confirmation, is not pressed either.
 *
 * @param {string} label
 * @param {() => unknown} action Handles its own errors.
 * @param {Record<string, Prop>} [props] With the type "submit", it acts only if its form is valid.
 */
export function actionButton(label, action, props = {}) {
  const button = h("button", { type: "button", ...props }, label);
  let isBusy = false;
  button.addEventListener("click", async (event) => {
    event.preventDefault();
    if (isBusy || event.detail > 1) return;
    if (button.type === "submit" && !button.form?.reportValidity()) return;
    isBusy = true;
    try {
      await action();
    } finally {
      isBusy = false;
    }
  });
  button.addEventListener("keydown", (event) => {
    if (event.repeat && event.key === "Enter") event.preventDefault();
  });
  return button;
}
