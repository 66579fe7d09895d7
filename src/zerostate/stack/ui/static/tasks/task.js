// @ts-check
// One task: what its spans claim, against what was signed and paid.

/** @import { Page } from "../base/page.js" */
/** @import { Task } from "./api.js" */
/** @import { Figure } from "./labels.js" */
import { ApiError } from "../base/api.js";
import { h, notice, outside } from "../base/dom.js";
import { cut, dateTime, duration } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { getTask } from "./api.js";
import { guildCard, messagesCard, stagesCard } from "./timeline.js";
import { paymentCard, receiptCard } from "./evidence.js";
import { JUDGEMENTS, STATES, figureLabel, figureValue, grouped, splitFigures } from "./labels.js";

/** Longest value in the table; the whole one is in its title. */
const MAX_VALUE_CHARS = 26;

/** @param {Page} page */
export async function show(page) {
  const traceId = decodeURIComponent(page.url.pathname.split("/")[2] ?? "");
  setTitle("Task");
  page.view.replaceChildren(h("p", { class: "loading" }, "Loading the task …"));
  let task;
  try {
    task = await getTask(traceId, page.signal);
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    page.view.replaceChildren(
      notice(
        "empty",
        "There is no such task",
        h("p", {}, `The stack says: ${error.message}.`),
        h("p", {}, h("a", { href: "/tasks", "data-nav": true }, "All tasks"), " · ", h("a", { href: `/trace/${encodeURIComponent(traceId)}`, "data-nav": true }, "Look for a trace with this id")),
      ),
    );
    return;
  }
  if (page.signal.aborted) return;
  setTitle(`Task ${cut(task.program ?? task.traceId.slice(0, 8), 40)}`);
  page.view.replaceChildren(
    head(task),
    verdictCard(task),
    h("div", { class: "cards" }, stagesCard(task), guildCard(task)),
    messagesCard(task),
    h("div", { class: "cards" }, receiptCard(task), paymentCard(task)),
  );
}

/** @param {Task} task */
function head(task) {
  const state = STATES[task.state];
  const took = task.durationNano === null ? null : ` · took ${duration(Number(task.durationNano))}`;
  return h(
    "div",
    { class: "view-head task-head" },
    h("h1", {}, outside(task.program ?? "", "", "Task"), " ", h("span", { class: `mark ${state.mark}`, title: state.title }, state.label)),
    h("a", { class: "button", href: `/trace/${task.traceId}`, "data-nav": true }, "Open the trace"),
    h("p", {}, peerName(task.requester), " asked ", peerName(task.executor), " · ", h("span", { class: "task-start" }, dateTime(BigInt(task.startTimeUnixNano))), took, task.price && ` · price ${grouped(task.price)}`),
    task.error && h("p", { class: "task-error" }, h("strong", {}, outside(task.error.type, "", "error")), " ", outside(task.error.message, "", "")),
  );
}

/** @type {Record<string, string>} What each verdict of the stack means. */
const MEANINGS = {
  verified: "Signed as claimed, and paid as signed.",
  differs: "Not everybody says the same about this task.",
  "no evidence": "Nobody signed for what the spans claim.",
  unpaid: "Signed as claimed, but no signed payment covers its price.",
  forged: "Something in this trace looks like evidence and is not validly signed.",
  conflicting: "Two pieces of evidence, both validly signed, cannot both be true.",
};

/** @param {Task} task */
function verdictCard(task) {
  const { label, mark } = JUDGEMENTS[task.judgement];
  const { main, others } = splitFigures(task.figures);
  return h(
    "section",
    { class: `card verdict ${task.judgement}`, "data-testid": "verdict" },
    h("h2", {}, h("span", { class: `mark ${mark}` }, label), " ", MEANINGS[task.verdict] ?? task.verdict),
    task.reasons.length > 0 && h("ul", { class: "reasons" }, ...task.reasons.map((reason) => h("li", {}, outside(reason)))),
    figuresTable(main, task, "What the task used and cost"),
    others.length > 0 && h("details", {}, h("summary", {}, `${others.length} more values were compared`), figuresTable(others, task, "Other values")),
    h(
      "p",
      { class: "hint" },
      "The stack checked every signature itself. Spans are only claims. Check it yourself: ",
      h("code", {}, `zerostate trace verify ${task.traceId.slice(0, 12)}`),
    ),
  );
}

/**
 * @param {Figure[]} figures
 * @param {Task} task
 * @param {string} caption
 */
function figuresTable(figures, task, caption) {
  const columns = ["Value", "Spans claim", "Receipt signs", "Channel paid", "Verdict"];
  return h(
    "div",
    { class: "scroll", tabindex: 0, role: "region", "aria-label": caption },
    h(
      "table",
      { class: "data figures blocks" },
      h("caption", { class: "visually-hidden" }, caption),
      h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
      h("tbody", {}, ...figures.map((one) => figureRow(one, task))),
    ),
  );
}

/**
 * @param {Figure} figure
 * @param {Task} task
 */
function figureRow(figure, task) {
  const { label, mark } = JUDGEMENTS[figure.judgement];
  const said = [figure.claimed, ...[figure.signed, figure.paid].map((one) => (one === null ? [] : [one]))];
  const columns = ["Spans claim", "Receipt signs", "Channel paid"];
  // What a forged receipt or payment says is shown, but nobody signed it.
  const isProven = [true, task.receipt !== null, task.payment !== null];
  return h(
    "tr",
    { class: figure.judgement, "data-figure": figure.name },
    h("th", { scope: "row" }, figureLabel(figure.name)),
    ...said.map((values, index) => {
      const isForged = values.length > 0 && !isProven[index];
      return h("td", { "data-label": columns[index], class: isForged ? "unproven" : "" }, ...cells(figure.name, values), isForged && h("small", {}, " not signed"));
    }),
    h("td", { class: "why" }, h("span", { class: `mark ${mark}` }, label), figure.why && h("small", {}, " ", outside(figure.why))),
  );
}

/**
 * @param {string} name
 * @param {string[]} values
 */
function cells(name, values) {
  if (!values.length) return [h("span", { class: "nothing" }, "–")];
  return values.flatMap((value, index) => {
    const shown = h("span", { title: value }, outside(cut(figureValue(name, value), MAX_VALUE_CHARS)));
    return index ? [", ", shown] : [shown];
  });
}
