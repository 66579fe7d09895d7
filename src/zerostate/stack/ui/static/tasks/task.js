// @ts-check
// Task detail view: its timeline across the peers, its output and its evidence.

/** @import { Task } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError } from "../base/api.js";
import { copyButton, h, notice, untrustedText } from "../base/dom.js";
import { dateTime, duration, truncate } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { refreshElement } from "../base/poll.js";
import { routePath } from "../base/prefix.js";
import { getTask, jobUrl } from "./api.js";
import { guildCard, messagesCard, phasesCard, stagesCard, usageCard } from "./timeline.js";
import { paymentCard, receiptCard } from "./evidence.js";
import { STATES, STDERR_EVENT, groupDigits, messageNamesType } from "./labels.js";
import { priceCard } from "./price.js";
import { keepFresh, progressCard, showOnArrival, stderrFigure } from "./progress.js";
import { verdictCard } from "./verdict.js";

/** Spans are untrusted, so only an ID of this form becomes part of a command. */
const TASK_ID = /^task-[0-9a-f]{32}$/;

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
  const isContradicted = task.judgement === "contradicts";
  // Until there is a receipt, there is nothing to verify.
  const isPending = task.state === "running" && task.verdict === "no evidence";
  const parts = [
    head(task),
    isContradicted && verdictCard(task),
    failureCard(task),
    progressCard(task),
    stagesCard(task),
    !isContradicted && !isPending && verdictCard(task),
    outputCard(task),
    priceCard(task),
    phasesCard(task.programPhases, priceNote(task)),
    sideBySide(usageCard(task), guildCard(task)),
    sideBySide(receiptCard(task), paymentCard(task)),
    messagesCard(task),
  ];
  // A refresh replaces the sections by position.
  return parts.map((part) => part || h("div", { hidden: true }));
}

/**
 * Return how the phases add up to the price, unless the executor's figures exceed it.
 *
 * @param {Task} task
 */
function priceNote({ price, programPhases }) {
  if (!price) return undefined;
  const inside = programPhases
    .filter(({ depth }) => !depth)
    .reduce((sum, phase) => sum + BigInt(phase.price), 0n);
  const outside = BigInt(price) - inside;
  if (outside < 0n) return undefined;
  const [total, phases, rest] = [price, inside, outside].map((each) => groupDigits(String(each)));
  return `The price of ${total} is ${phases} for these phases, plus ${rest} for the base price and the fuel outside them.`;
}

/** @param {...(HTMLElement | null)} cards */
function sideBySide(...cards) {
  return cards.some(Boolean) && h("div", { class: "cards" }, ...cards);
}

/** @param {Task} task */
function outputCard({ state, taskId, requester, warnings, error, progress }) {
  const canFetch = (state === "done" || state === "paid") && TASK_ID.test(taskId ?? "");
  const written = warnings.findLast(({ name }) => name === STDERR_EVENT);
  const isShownAbove = Boolean(error?.stderr || progress?.stderr);
  const stderr = !isShownAbove && stderrFigure({ stderr: written?.text });
  if (!canFetch && !stderr) return null;
  const command = `zerostate task result ${taskId} --output -`;
  const instructions = [
    h(
      "p",
      { class: "hint" },
      "Spans do not contain the output. Fetch it on ",
      peerName(requester),
      ":",
    ),
    h("div", { class: "command" }, h("pre", {}, command), copyButton(command, "command")),
  ];
  return h(
    "section",
    { class: "card", "data-testid": "output" },
    h("h2", {}, "Output"),
    ...(canFetch ? instructions : []),
    stderr,
  );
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
function failureCard({ error, state }) {
  if (state === "over_budget")
    return h("section", { class: "card" }, h("p", {}, `${STATES.over_budget.title}.`));
  if (!error) return null;
  return h(
    "section",
    { class: "card task-failure", "data-testid": "failure" },
    h("h2", {}, "Failure"),
    h(
      "p",
      { class: "task-error" },
      !messageNamesType(error) && h("strong", {}, untrustedText(error.type, "", "error")),
      " ",
      untrustedText(error.message, "", ""),
    ),
    stderrFigure(error),
  );
}
