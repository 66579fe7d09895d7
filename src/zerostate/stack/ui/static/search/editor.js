// @ts-check
// TraceQL editor with syntax highlighting, autocomplete and inline errors.

/** @import { Completions } from "./completion.js" */
import { h } from "../base/dom.js";
import { completion } from "./completion.js";
import { tokens } from "./tokens.js";

/** Longer queries are not highlighted, to keep typing responsive. */
const MAX_COLOURED_CHARS = 20_000;

/**
 * @param {object} options
 * @param {(text: string, caret: number) => Promise<Completions>} options.complete
 * @param {(query: string) => void} options.onInput
 * @param {() => void} options.onSubmit
 */
export function queryEditor({ complete, onInput, onSubmit }) {
  const colours = h("pre", { class: "editor-colours", "aria-hidden": "true" });
  const field = h("textarea", {
    id: "traceql",
    "data-search": true,
    name: "traceql",
    rows: 1,
    spellcheck: "false",
    autocomplete: "off",
    autocapitalize: "off",
    placeholder: "{ status = error && duration > 1s }",
    "aria-describedby": "traceql-error traceql-help",
  });
  const problem = h("p", { class: "field-error", id: "traceql-error", role: "alert" });
  let errorOffset = -1;

  const colour = () => {
    const query = field.value;
    const parts = query.length > MAX_COLOURED_CHARS ? [] : tokens(query);
    const drawn = parts.map(({ kind, text, start }) => {
      const isWrong = errorOffset >= start && errorOffset < start + text.length && kind !== "blank";
      return kind === "blank"
        ? text
        : h("span", { class: `t-${kind}${isWrong ? " t-here" : ""}` }, text);
    });
    // Mark an unexpected end of input.
    const end =
      errorOffset >= query.trimEnd().length &&
      errorOffset >= 0 &&
      h("span", { class: "t-here" }, " ");
    // The zero-width space gives an empty last line its height.
    colours.replaceChildren(...(parts.length ? drawn : [query]), ...(end ? [end] : []), "\u200b");
  };

  /** @param {number} at */
  const leftOf = (at) => {
    const range = document.createRange();
    let rest = at;
    const walker = document.createTreeWalker(colours, NodeFilter.SHOW_TEXT);
    for (let node = walker.nextNode(); node; node = walker.nextNode()) {
      const length = node.textContent?.length ?? 0;
      if (rest <= length) {
        range.setStart(node, rest);
        break;
      }
      rest -= length;
    }
    const left = range.getBoundingClientRect().left - colours.getBoundingClientRect().left;
    return Math.max(0, Math.min(left, colours.clientWidth - 320));
  };

  const setProblem = (/** @type {string} */ message, /** @type {number} */ at) => {
    errorOffset = at;
    problem.textContent = message;
    if (message) field.setAttribute("aria-invalid", "true");
    else field.removeAttribute("aria-invalid");
    colour();
  };

  const list = completion(field, complete, { leftOf });
  field.addEventListener("input", () => {
    setProblem("", -1);
    onInput(field.value);
  });
  field.addEventListener("scroll", () => (colours.scrollTop = field.scrollTop));
  field.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    event.preventDefault();
    onSubmit();
  });
  return {
    element: h(
      "div",
      { class: "editor" },
      h("label", { for: "traceql" }, "TraceQL"),
      h("div", { class: "editor-field" }, colours, field, list),
      problem,
      h(
        "p",
        { class: "visually-hidden", id: "traceql-help" },
        "Control+Space shows suggestions, Down Arrow selects one, Enter runs the query, Shift+Enter inserts a new line.",
      ),
    ),
    get query() {
      return field.value;
    },
    /** @param {string} query */
    set(query) {
      field.value = query;
      setProblem("", -1);
    },
    /**
     * @param {string} message
     * @param {number} at Offset into the query, or -1 for no position.
     */
    fail(message, at) {
      setProblem(message, at);
      field.focus();
      if (at >= 0) field.setSelectionRange(at, at);
    },
    focus: () => field.focus({ preventScroll: true }),
  };
}
