// @ts-check
// Task detail view: compares span values with the signed receipt and payment.

/** @import { Figure, Task } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError } from "../base/api.js";
import { h, notice, untrustedText } from "../base/dom.js";
import { dateTime, duration, truncate } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { routePath } from "../base/prefix.js";
import { getTask, jobUrl } from "./api.js";
import { guildCard, messagesCard, phasesCard, stagesCard } from "./timeline.js";
import { paymentCard, receiptCard } from "./evidence.js";
import {
  JUDGEMENTS,
  STATES,
  figureLabel,
  figureValue,
  groupDigits,
  splitFigures,
} from "./labels.js";
import { keepFresh, progressCard, showOnArrival, stderrFigure } from "./progress.js";

/** Longer values are truncated; the tooltip has the full value. */
const MAX_VALUE_CHARS = 26;

/** @param {Page} page */
export async function show(page) {
  const traceId = decodeURIComponent(routePath(page.url).split("/")[2] ?? "");
  const load = () => getTask(traceId, page.signal, page.url.searchParams.get("task"));
  setTitle("Task");
  page.view.replaceChildren(h("p", { class: "loading" }, "Loading task…"));
  let task;
  try {
    task = await load();
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
    page.view.replaceChildren(
      notice(
        "empty",
        "Task not found",
        h("p", {}, `Server response: ${error.message}.`),
        showOnArrival(page, load, show),
        h(
          "p",
          {},
          h("a", { href: "/tasks", "data-nav": true }, "All tasks"),
          " · ",
          h(
            "a",
            { href: `/trace/${encodeURIComponent(traceId)}`, "data-nav": true },
            "Open as trace",
          ),
        ),
      ),
    );
    return;
  }
  if (page.signal.aborted) return;
  setTitle(`Task ${truncate(task.program ?? task.traceId.slice(0, 8), 40)}`);
  const shown = sections(task);
  page.view.replaceChildren(...shown);
  if (task.state !== "running") return;
  page.view.append(
    keepFresh(page, async () => {
      const latest = await load();
      let isCurrent = true;
      for (const [index, next] of sections(latest).entries()) {
        refreshElement(shown[index], next);
        if (next.isConnected) shown[index] = next;
        // A section that is in use receives the final state later.
        isCurrent &&= shown[index].textContent === next.textContent;
      }
      // The executor's last spans may arrive after the requester's.
      return (
        !isCurrent ||
        latest.state === "running" ||
        latest.stages.some(({ state }) => state === "running" || state === "ended")
      );
    }),
  );
}

/** @param {Task} task */
function sections(task) {
  // Until there is a receipt, there is nothing to verify.
  const verdict =
    task.state === "running" && task.verdict === "no evidence"
      ? h("div", { hidden: true })
      : verdictCard(task);
  const stages = h("div", { class: "cards" }, stagesCard(task), guildCard(task));
  return [
    head(task),
    failureCard(task),
    progressCard(task),
    // A confirmed receipt of a failure must not look like a success.
    ...(task.error && task.judgement === "confirmed" ? [stages, verdict] : [verdict, stages]),
    phasesCard(task.programPhases),
    messagesCard(task),
    h("div", { class: "cards" }, receiptCard(task), paymentCard(task)),
  ];
}

/** @param {Task} task */
function head(task) {
  const state = STATES[task.state];
  const took =
    task.durationNano === null
      ? task.elapsedNano && ` · Elapsed: ${duration(Number(task.elapsedNano))}`
      : ` · Duration: ${duration(Number(task.durationNano))}`;
  return h(
    "div",
    { class: "view-head task-head" },
    h(
      "h1",
      {},
      untrustedText(task.program ?? "", "", "Task"),
      " ",
      h("span", { class: `mark ${state.mark}`, title: state.title }, state.label),
    ),
    h("a", { class: "button", href: `/trace/${task.traceId}`, "data-nav": true }, "View trace"),
    h(
      "p",
      {},
      task.jobId &&
        new URLSearchParams(location.search).has("task") &&
        h(
          "span",
          {},
          task.label && untrustedText(task.label),
          task.label ? " in " : "Part of ",
          h("a", { href: jobUrl(task), "data-nav": true }, "this job"),
          " · ",
        ),
      "Requester: ",
      peerName(task.requester),
      " · Executor: ",
      peerName(task.executor),
      " · ",
      h("span", { class: "task-start" }, dateTime(BigInt(task.startTimeUnixNano))),
      took,
      task.price && ` · Price: ${groupDigits(task.price)}`,
      task.settlement?.blocks[0] &&
        h("span", {}, " · Channel settled in block ", untrustedText(task.settlement.blocks[0])),
    ),
  );
}

/** @param {Task} task */
function failureCard({ error }) {
  if (!error) return h("div", { hidden: true });
  return h(
    "section",
    { class: "card task-failure", "data-testid": "failure" },
    h("h2", {}, "Failure"),
    h(
      "p",
      { class: "task-error" },
      h("strong", {}, untrustedText(error.type, "", "error")),
      " ",
      untrustedText(error.message, "", ""),
    ),
    stderrFigure(error),
  );
}

/** @type {Record<string, string>} Description of each verdict. */
const VERDICT_DESCRIPTIONS = {
  verified: "Signatures and amounts agree.",
  differs: "Evidence conflicts.",
  "no evidence": "No signed evidence supports the spans.",
  unpaid: "The receipt matches the spans, but no signed payment covers the price.",
  forged: "The trace contains evidence with an invalid signature.",
  conflicting: "Two validly signed records contradict each other.",
};

/** @param {Task} task */
function verdictCard(task) {
  const { label, mark } = JUDGEMENTS[task.judgement];
  const { main, others } = splitFigures(task.figures);
  return h(
    "section",
    { class: `card verdict ${task.judgement}`, "data-testid": "verdict" },
    h(
      "h2",
      {},
      h("span", { class: `mark ${mark}` }, label),
      " ",
      VERDICT_DESCRIPTIONS[task.verdict] ?? task.verdict,
    ),
    task.receipt && h("p", { class: "rerun" }, task.rerunText),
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
  );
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
