// @ts-check
// Autocomplete list for a text field. Follows the ARIA combobox pattern: focus stays in the field.

/** @import { Suggestion } from "./suggest.js" */
import { h, untrustedText } from "../base/dom.js";
import { MAX_SUGGESTIONS } from "./suggest.js";

/**
 * @typedef {object} Completions
 * @property {Suggestion[]} items
 * @property {boolean} [isTruncated] Whether the server omitted candidates.
 * @property {number} from Start of the text that a suggestion replaces.
 * @property {number} to
 *
 * @typedef {HTMLInputElement | HTMLTextAreaElement} Control
 */

/** Debounce delay for suggestions. */
const DEBOUNCE_MS = 60;

let count = 0;

/**
 * Attach autocomplete to a field.
 *
 * @param {Control} control
 * @param {(text: string, caret: number) => Promise<Completions>} complete
 * @param {object} options
 * @param {(from: number) => number} [options.leftOf] Returns the x offset of a text position.
 * @param {() => void} [options.onChosen]
 * @returns {HTMLElement} Insert after the field, inside a positioned element.
 */
export function completion(control, complete, { leftOf = () => 0, onChosen = () => {} } = {}) {
  const id = `suggestions-${(count += 1)}`;
  const list = h("ul", {
    class: "suggestions",
    role: "listbox",
    id,
    "aria-label": "Suggestions",
    hidden: true,
  });
  const status = h("span", { class: "visually-hidden", role: "status" });
  /** @type {Completions} */
  let shown = { items: [], from: 0, to: 0 };
  /** The length of the text that `shown` was computed for. */
  let shownLength = 0;
  let active = -1;
  let requestId = 0;

  control.setAttribute("aria-autocomplete", "list");
  control.setAttribute("aria-controls", id);
  // A textarea cannot have the combobox role.
  const isCombobox = control instanceof HTMLInputElement;
  if (isCombobox) control.setAttribute("role", "combobox");

  const close = () => {
    requestId += 1;
    list.hidden = true;
    activate(-1);
    status.textContent = "";
    if (isCombobox) control.setAttribute("aria-expanded", "false");
  };

  /** @param {number} next */
  const activate = (next) => {
    list.children[active]?.setAttribute("aria-selected", "false");
    active = next;
    const option = list.children[active];
    option?.setAttribute("aria-selected", "true");
    option?.scrollIntoView({ block: "nearest" });
    if (option) control.setAttribute("aria-activedescendant", option.id);
    else control.removeAttribute("aria-activedescendant");
  };

  /** @param {Suggestion} chosen */
  const choose = ({ text, back = 0 }) => {
    const { from } = shown;
    // The user may have typed more while the next list is loading.
    const end = Math.max(from, shown.to + control.value.length - shownLength);
    // Reuse an existing space, except before a closing brace.
    const to = end + Number(text.endsWith(" ") && /^ [^}]/.test(control.value.slice(end)));
    control.setRangeText(text, from, to, "end");
    const caret = from + text.length - back;
    control.setSelectionRange(caret, caret);
    close();
    control.dispatchEvent(new InputEvent("input", { bubbles: true }));
    onChosen();
  };

  const open = async () => {
    const number = (requestId += 1);
    await new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS));
    if (number !== requestId) return;
    const caret = control.selectionStart ?? control.value.length;
    const next = await complete(control.value, caret);
    // Discard stale suggestions after further input or loss of focus.
    if (number !== requestId || document.activeElement !== control) return;
    if (!next.items.length && !next.isTruncated) {
      close();
      return;
    }
    // A list that arrives late must not reset a selection made in the previous one.
    const selected = shown.items[active]?.text;
    [shown, shownLength] = [next, control.value.length];
    list.replaceChildren(
      ...next.items.map((suggestion, at) =>
        option(suggestion, `${id}-${at}`, () => choose(suggestion)),
      ),
    );
    const mayOmit = next.isTruncated || next.items.length >= MAX_SUGGESTIONS;
    if (mayOmit)
      list.append(
        h(
          "li",
          { role: "option", "aria-disabled": "true" },
          h("small", {}, "This list may be incomplete"),
        ),
      );
    list.style.setProperty("--left", `${leftOf(next.from)}px`);
    list.hidden = false;
    activate(next.items.findIndex(({ text }) => text === selected));
    status.textContent = `${next.items.length} suggestions`;
    if (isCombobox) control.setAttribute("aria-expanded", "true");
  };

  if (isCombobox) control.setAttribute("aria-expanded", "false");
  control.addEventListener("input", () => {
    activate(-1);
    void open();
  });
  control.addEventListener("blur", close);
  control.addEventListener("click", () => list.hidden && void open());
  control.addEventListener("keydown", (event) => {
    const { key } = /** @type {KeyboardEvent} */ (event);
    const size = list.hidden ? 0 : shown.items.length;
    if (key === "Escape" && !list.hidden) close();
    else if (key === "ArrowDown" && size) activate((active + 1) % size);
    else if (key === "ArrowUp" && size) activate(active <= 0 ? size - 1 : active - 1);
    else if ((key === "Enter" || key === "Tab") && size && active >= 0) choose(shown.items[active]);
    else if (
      (key === "ArrowDown" && isCombobox) ||
      (key === " " && /** @type {KeyboardEvent} */ (event).ctrlKey)
    )
      void open();
    else return;
    event.preventDefault();
    event.stopImmediatePropagation();
  });
  return h("span", { class: "suggesting" }, list, status);
}

/**
 * @param {Suggestion} suggestion
 * @param {string} id
 * @param {() => void} choose
 */
function option({ text, label = text, hint }, id, choose) {
  const element = h(
    "li",
    { role: "option", id, "aria-selected": "false" },
    untrustedText(label, "mono"),
    hint && h("small", {}, hint),
  );
  // mousedown fires before the field loses focus.
  element.addEventListener("mousedown", (event) => {
    event.preventDefault();
    choose();
  });
  return element;
}
