// @ts-check
// Stack traces with short paths, emphasised application frames and collapsed library frames.

/** @import { StackPart, StackParts } from "../../responses.js" */
import { postJson } from "./api.js";
import { copyButton, h } from "./dom.js";
import { escapeValue, plural } from "./format.js";
import { MAX_STACK_TRACE_CHARS } from "./server_constants.js";

/** After this time without its frames, a stack trace is shown unformatted. */
const TIMEOUT_MS = 3_000;

/**
 * Render a stack trace in the full width of its parent.
 *
 * @param {string} text Untrusted text.
 */
export function stackTrace(text) {
  const original = h("pre", { tabindex: 0, hidden: true }, escapeValue(text));
  const copy = copyButton(text, "stack trace");
  const element = h(
    "div",
    { class: "stack-trace", "data-testid": "stack-trace", "aria-busy": "true" },
    h("div", { class: "stack-tools" }, h("b", {}, "Stack trace"), copy),
    original,
  );
  void getParts(text).then((parts) => {
    element.removeAttribute("aria-busy");
    original.hidden = parts.some(({ kind }) => kind !== "message");
    if (!original.hidden) return;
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
    copy.before(toggle);
    element.append(frames);
  });
  return element;
}

/**
 * @param {string} text
 * @returns {Promise<StackPart[]>} None if the request fails, because the original text has everything.
 */
async function getParts(text) {
  if (text.length > MAX_STACK_TRACE_CHARS) return [];
  return postJson("/api/zs/stack-parts", AbortSignal.timeout(TIMEOUT_MS), { text }).then(
    (/** @type {StackParts} */ { parts }) => parts,
    () => [],
  );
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
