// @ts-check
// The verification of a task: its spans, compared with the signed receipt and payment.

/** @import { Figure, Task } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { truncate } from "../base/format.js";
import { JUDGEMENTS, SIGNATURES_ONLY, figureLabel, figureValue, splitFigures } from "./labels.js";

/** Longer values are truncated; the tooltip has the full value. */
const MAX_VALUE_CHARS = 26;

/** @type {Record<string, string>} Description of each verdict. */
const VERDICT_DESCRIPTIONS = {
  verified: "Signatures and amounts agree.",
  differs: "Evidence conflicts.",
  "no evidence": "No signed evidence supports the spans.",
  unpaid: "The receipt matches the spans, but no signed payment covers the price.",
  forged: "The trace contains evidence with an invalid signature.",
  conflicting: "Two validly signed records contradict each other.",
};

/**
 * Render the verdict as one line that expands. A contradiction is always expanded.
 *
 * @param {Task} task
 */
export function verdictCard(task) {
  const isQualified = task.judgement === "confirmed" && task.error !== null;
  const { label, mark } = isQualified ? SIGNATURES_ONLY : JUDGEMENTS[task.judgement];
  const headline = [
    h("span", { class: `mark ${mark}` }, label),
    " ",
    VERDICT_DESCRIPTIONS[task.verdict] ?? task.verdict,
  ];
  const props = { class: `card verdict ${task.judgement}`, "data-testid": "verdict" };
  // Signatures alone do not prove the output, so its re-execution is never folded away.
  const rerun = task.receipt && h("span", { class: "rerun" }, " ", task.rerunText);
  return task.judgement === "contradicts"
    ? h("section", props, h("h2", {}, ...headline), rerun, ...comparison(task))
    : h("details", props, h("summary", {}, ...headline, rerun), ...comparison(task));
}

/** @param {Task} task */
function comparison(task) {
  const { main, others } = splitFigures(task.figures);
  return [
    task.reasons.length > 0 &&
      h(
        "ul",
        { class: "reasons" },
        ...task.reasons.map((reason) => h("li", {}, untrustedText(reason))),
      ),
    figuresTable(main, task, "Resource usage and cost"),
    others.length > 0 &&
      h(
        "details",
        {},
        h("summary", {}, `${others.length} more fields compared`),
        figuresTable(others, task, "Other fields"),
      ),
    h(
      "p",
      { class: "hint" },
      "Span values are self-reported; the server checked all signatures. To verify independently: ",
      h("code", {}, `zerostate trace verify ${task.traceId.slice(0, 12)}`),
    ),
  ];
}

/**
 * @param {Figure[]} figures
 * @param {Task} task
 * @param {string} caption
 */
function figuresTable(figures, task, caption) {
  const columns = ["Field", "Spans", "Receipt", "Payment", "Verdict"];
  return h(
    "div",
    { class: "scroll", tabindex: 0, role: "region", "aria-label": caption },
    h(
      "table",
      { class: "data figures blocks" },
      h("caption", { class: "visually-hidden" }, caption),
      h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
      h("tbody", {}, ...figures.map((figure) => figureRow(figure, task))),
    ),
  );
}

/**
 * @param {Figure} figure
 * @param {Task} task
 */
function figureRow(figure, task) {
  const { label, mark } = JUDGEMENTS[figure.judgement];
  const sources = [
    figure.claimed,
    ...[figure.signed, figure.paid].map((value) => (value === null ? [] : [value])),
  ];
  const columns = ["Spans", "Receipt", "Payment"];
  // Values from a forged receipt or payment are shown, but flagged.
  const isProven = [true, task.receipt !== null, task.payment !== null];
  return h(
    "tr",
    { class: figure.judgement, "data-figure": figure.name },
    h("th", { scope: "row" }, figureLabel(figure.name)),
    ...sources.map((values, index) => {
      const isForged = values.length > 0 && !isProven[index];
      return h(
        "td",
        { "data-label": columns[index], class: isForged ? "unproven" : "" },
        ...cells(figure.name, values),
        isForged && h("small", {}, " invalid signature"),
      );
    }),
    h(
      "td",
      { class: "why" },
      h("span", { class: `mark ${mark}` }, label),
      figure.why && h("small", {}, " ", untrustedText(figure.why)),
    ),
  );
}

/**
 * @param {string} name
 * @param {string[]} values
 */
function cells(name, values) {
  if (!values.length) return [h("span", { class: "nothing" }, "–")];
  return values.flatMap((value, index) => {
    const shown = h(
      "span",
      { title: value },
      untrustedText(truncate(figureValue(name, value), MAX_VALUE_CHARS)),
    );
    return index ? [", ", shown] : [shown];
  });
}
