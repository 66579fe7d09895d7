// @ts-check
// Timeline, usage, guild and message cards of a task.

/** @import { ProgramPhase, Stage, Task, TaskMessage } from "../../responses.js" */
import { serviceColours } from "../base/colours.js";
import { h, untrustedText } from "../base/dom.js";
import { bytes, duration, number, plural } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { dataTable } from "./jobs.js";
import {
  STDERR_EVENT,
  errorLabel,
  figureLabel,
  figureValue,
  groupDigits,
  stageLabel,
  warningLabel,
} from "./labels.js";

const AXIS_TICKS = [0, 0.25, 0.5, 0.75, 1];

/** @param {Task} task */
export function stagesCard(task) {
  if (!task.stages.length) return null;
  const starts = task.stages.map((item) =>
    Number(BigInt(item.startTimeUnixNano) - BigInt(task.startTimeUnixNano)),
  );
  const total = Math.max(
    1,
    ...task.stages.map((item, index) => starts[index] + Number(item.durationNano)),
  );
  const colour = serviceColours(task.stages.map(({ service }) => service));
  const rows = task.stages.map((item, index) => {
    const row = stage(task, item, Math.max(0, starts[index]), total);
    row.classList.add(colour(item.service));
    row.classList.toggle("same-peer", item.service === task.stages[index - 1]?.service);
    return row;
  });
  return h(
    "section",
    { class: "card task-timeline", "data-testid": "timeline" },
    h("header", {}, h("h2", {}, "Timeline"), timeAxis(total)),
    h("ol", { class: "stages" }, ...rows),
  );
}

/** @param {number} extentNs */
export function timeAxis(extentNs) {
  const ticks = AXIS_TICKS.map((share) => h("span", {}, share ? duration(extentNs * share) : "0"));
  return h("div", { class: "task-axis", "aria-hidden": "true" }, ...ticks);
}

/** @param {Task} task */
export function usageCard(task) {
  const meters = task.limits.filter(({ used }) => used !== null).map(limit);
  const warnings = task.warnings
    .filter(({ name }) => name !== STDERR_EVENT)
    .map(({ name, ratio }) =>
      h(
        "p",
        { class: "limit" },
        h("b", { class: "mark warn" }, "Warning"),
        ` ${warningLabel(name)}`,
        ratio !== null && `: ${Math.round(ratio * 100)}%`,
      ),
    );
  if (!meters.length && !warnings.length) return null;
  return h("section", { class: "card" }, h("h2", {}, "Resource usage"), ...meters, ...warnings);
}

/**
 * @param {Task} task
 * @param {Stage} step
 * @param {number} startNs Offset from the start of the task.
 * @param {number} totalNs
 */
function stage(task, step, startNs, totalNs) {
  const label = step.executor
    ? ["Execution on ", peerName(step.executor)]
    : [untrustedText(stageLabel(step.name))];
  const bar = h("span", { class: "stage-bar", "aria-hidden": "true" });
  bar.style.setProperty("--from", `${(100 * startNs) / totalNs}%`);
  bar.style.setProperty("--length", `${(100 * Number(step.durationNano)) / totalNs}%`);
  return h(
    "li",
    { class: `${step.isPhase ? "phase" : ""} ${step.error ? "failed" : ""}` },
    untrustedText(step.service, "stage-peer"),
    h(
      "span",
      { class: "stage-name" },
      h(
        "a",
        { href: `/trace/${task.traceId}?span=${step.spanId}`, "data-nav": true, title: step.name },
        ...label,
      ),
      step.state && step.state !== "ended" && h("span", { class: "mark warn" }, step.state),
      step.isCancelled && h("span", { class: "mark quiet" }, "cancelled"),
      step.error && h("span", { class: "mark error" }, untrustedText(errorLabel(step.error))),
    ),
    h("span", { class: "stage-track" }, bar),
    h("span", { class: "stage-time" }, duration(Number(step.durationNano))),
  );
}

/**
 * @param {ProgramPhase[]} phases
 * @param {string} [note]
 */
export function phasesCard(phases, note) {
  if (!phases.length) return h("div", { hidden: true });
  const columns = [["Phase"], ["Count", "n"], ["Time", "n"], ["Fuel", "n"], ["Price", "n"]];
  const rows = phases.map(({ name, depth, count, durationNano, fuel, price }) => {
    const heading = h("th", { scope: "row" }, untrustedText(name));
    heading.style.setProperty("text-indent", `${depth}em`);
    const cells = [number(count), duration(durationNano), groupDigits(fuel), groupDigits(price)];
    return h(
      "tr",
      {},
      heading,
      ...cells.map((text, index) =>
        h("td", { class: "n", "data-label": columns[index + 1][0] }, text),
      ),
    );
  });
  const title = h(
    "h2",
    {},
    "Program phases ",
    h("small", {}, "as the program marks them; each includes those nested in it"),
  );
  return h(
    "section",
    { class: "card program-phases", "data-testid": "phases" },
    title,
    dataTable(columns, rows, "job-tasks"),
    note && h("p", { class: "hint" }, note),
  );
}

/** @param {Task["limits"][number]} usage */
function limit({ name, used, limit: most }) {
  const ratio = Number(used) / Number(most);
  return h(
    "p",
    { class: "limit" },
    h("span", {}, figureLabel(name)),
    h("meter", {
      min: 0,
      max: 1,
      high: 0.8,
      value: Math.min(1, ratio),
      "aria-label": `${figureLabel(name)}: usage against limit`,
    }),
    h("small", {}, `${figureValue(name, used ?? "")} of ${figureValue(name, most)}`),
  );
}

/** @param {Task} task */
export function guildCard({ guild }) {
  if (!guild) return null;
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Guild ", h("small", {}, "peers assembled for this task")),
    h(
      "table",
      { class: "data" },
      h(
        "thead",
        {},
        h("tr", {}, h("th", { scope: "col" }, "Member"), h("th", { scope: "col" }, "Role")),
      ),
      h(
        "tbody",
        {},
        ...guild.members.map((member) =>
          h("tr", {}, h("td", {}, peerName(member)), h("td", {}, member.role)),
        ),
      ),
    ),
    h(
      "p",
      { class: "hint" },
      "Required capabilities: ",
      untrustedText(guild.capabilities.join(", "), "", "none"),
    ),
    h(
      "p",
      { class: "hint" },
      guild.candidates !== null && plural(guild.candidates, "candidate"),
      guild.bids !== null && `, ${plural(guild.bids, "bid")}`,
      guild.asked !== null && `, ${plural(guild.asked, "request")} sent`,
    ),
    ...guild.declined.map(({ peer, error }) =>
      h(
        "p",
        {},
        h("span", { class: "mark warn" }, "Declined"),
        " ",
        peerName(peer),
        ": ",
        untrustedText(error ?? ""),
      ),
    ),
  );
}

const PATHS = { gossip: "gossip", direct: "direct", relayed: "relayed" };

/** @param {Task} task */
export function messagesCard({ messages, traceId }) {
  if (!messages.length) return null;
  const columns = ["Message", "From", "To", "Route", "Size", "Duration"];
  const count = (/** @type {TaskMessage["path"]} */ path) =>
    messages.filter((message) => message.path === path).length;
  const routes = /** @type {TaskMessage["path"][]} */ (["direct", "relayed", "gossip"])
    .filter(count)
    .map((path) => `${count(path)} ${PATHS[path]}`);
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Messages ", h("small", {}, routes.join(", "))),
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "region", "aria-label": "Task messages" },
      h(
        "table",
        { class: "data messages blocks" },
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            ...columns.map((name) =>
              h(
                "th",
                { scope: "col", class: name === "Size" || name === "Duration" ? "n" : "" },
                name,
              ),
            ),
          ),
        ),
        h("tbody", {}, ...messages.map((message) => messageRow(message, traceId))),
      ),
    ),
  );
}

/**
 * @param {TaskMessage} message
 * @param {string} traceId
 */
function messageRow(message, traceId) {
  const to = message.to ? peerName(message.to) : h("span", {}, "broadcast");
  const reached =
    message.receivers === null
      ? null
      : h(
          "a",
          { href: propagationUrl(message), "data-nav": true },
          `reached ${plural(message.receivers, "peer")}`,
        );
  return h(
    "tr",
    {},
    h(
      "th",
      { scope: "row" },
      h(
        "a",
        { href: `/trace/${traceId}?span=${message.spanId}`, "data-nav": true },
        untrustedText(message.type ?? ""),
      ),
    ),
    h("td", { "data-label": "From" }, peerName(message.from)),
    h("td", { "data-label": "To" }, to),
    h(
      "td",
      { "data-label": "Route" },
      PATHS[message.path],
      message.relay && h("span", {}, " via ", peerName(message.relay)),
      reached && ", ",
      reached,
      message.attempts > 1 && `, ${message.attempts} attempts`,
      " ",
      message.error && h("span", { class: "mark error" }, untrustedText(message.error)),
    ),
    h(
      "td",
      { class: "n", "data-label": "Size" },
      message.bytes === null ? "–" : bytes(message.bytes),
    ),
    h("td", { class: "n", "data-label": "Duration" }, duration(Number(message.durationNano))),
  );
}

/** Margin around a message for the time range of the linked Network view. */
const AROUND_MS = 600_000;

/** @param {TaskMessage} message */
function propagationUrl({ messageId, startTimeUnixNano }) {
  const atMs = Number(BigInt(startTimeUnixNano) / 1_000_000n);
  const range = { startMs: atMs - AROUND_MS, endMs: atMs + AROUND_MS, lookback: "" };
  return buildUrl("/network", { ...rangeParams(range), message: messageId });
}
