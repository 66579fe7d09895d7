// @ts-check
// Stack traces with short paths, emphasised application frames and collapsed library frames.

/** @import { StackPart } from "./stack_frames.js" */
import { copyButton, h } from "./dom.js";
import { escapeValue, plural } from "./format.js";
import { stackParts } from "./stack_frames.js";

/** A longer stack trace is shown unformatted, as one text node. */
const MAX_FORMATTED_CHARS = 200_000;

/**
 * Render a stack trace in the full width of its parent.
 *
 * @param {string} text Untrusted text.
 */
export function stackTrace(text) {
  const parts = text.length > MAX_FORMATTED_CHARS ? [] : stackParts(text);
  const original = h("pre", { tabindex: 0 }, escapeValue(text));
  const tools = h("div", { class: "stack-tools" }, h("b", {}, "Stack trace"));
  const element = h("div", { class: "stack-trace", "data-testid": "stack-trace" }, tools, original);
  if (parts.some(({ kind }) => kind !== "message")) {
    const frames = h("div", { class: "stack-frames", tabindex: 0 }, ...collapsed(parts));
    const toggle = h(
      "button",
      { type: "button", class: "link", "aria-pressed": "false" },
      "Original text",
    );
    toggle.addEventListener("click", () => {
      [frames.hidden, original.hidden] = [original.hidden, frames.hidden];
      toggle.setAttribute("aria-pressed", String(frames.hidden));
    });
    original.hidden = true;
    tools.append(toggle);
    element.append(frames);
  }
  tools.append(copyButton(text, "stack trace"));
  return element;
}

/**
 * Collapse each run of library frames, unless there are no others.
 *
 * @param {StackPart[]} parts
 */
function collapsed(parts) {
  const hasApplication = parts.some(({ kind }) => kind === "application");
  /** @type {StackPart[][]} */
  const runs = [];
  for (const part of parts) {
    const run = runs.at(-1);
    if (run?.[0].kind === part.kind) run.push(part);
    else runs.push([part]);
  }
  return runs.flatMap(
    /** @returns {HTMLElement[]} */ (run) => {
      if (run[0].kind !== "library" || !hasApplication) return run.map(line);
      return [
        h("details", {}, h("summary", {}, plural(run.length, "library frame")), ...run.map(line)),
      ];
    },
  );
}

/** @param {StackPart} part */
function line({ kind, text, path }) {
  const [first, ...rest] = escapeValue(text).split("\n");
  return h(
    "div",
    { class: `stack-${kind}`, title: path ? escapeValue(path) : undefined },
    h("bdi", {}, first),
    ...rest.map((each) => h("bdi", { class: "stack-detail" }, each)),
  );
}
