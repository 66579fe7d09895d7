// @ts-check
// Timeline, guild and message cards of a task.

/** @import { ProgramPhase, Stage, Task, TaskMessage } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { bytes, duration, number, plural } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { buildUrl, rangeParams } from "../base/timerange.js";
import { dataTable } from "./jobs.js";
import { figureLabel, figureValue, groupDigits, stageLabel, warningLabel } from "./labels.js";

/** @param {Task} task */
export function stagesCard(task) {
  const starts = task.stages.map((item) =>
    Number(BigInt(item.startTimeUnixNano) - BigInt(task.startTimeUnixNano)),
  );
  const total = Math.max(
    1,
    ...task.stages.map((item, index) => starts[index] + Number(item.durationNano)),
  );
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Timeline"),
    h(
      "ol",
      { class: "stages" },
      ...task.stages.map((item, index) => stage(task, item, Math.max(0, starts[index]), total)),
    ),
    ...task.limits.filter(({ used }) => used !== null).map(limit),
    task.warnings.length > 0 &&
      h(
        "ul",
        { class: "warnings" },
        ...task.warnings.map(({ name, ratio, text }) =>
          h(
            "li",
            {},
            h("span", { class: "mark warn" }, "Warning"),
            ` ${warningLabel(name)}`,
            ratio !== null && `: ${Math.round(ratio * 100)}%`,
            text && h("pre", {}, text),
          ),
        ),
      ),
  );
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
    h(
      "a",
      { href: `/trace/${task.traceId}?span=${step.spanId}`, "data-nav": true, title: step.name },
      ...label,
    ),
    h("span", { class: "stage-track" }, bar),
    h(
      "span",
      { class: "stage-time" },
      duration(Number(step.durationNano)),
      step.state && step.state !== "ended" && h("span", { class: "mark warn" }, step.state),
      step.isCancelled && h("span", { class: "mark quiet" }, "cancelled"),
      step.error && h("span", { class: "mark error" }, untrustedText(step.error)),
    ),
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
export function guildCard({ guild, executor }) {
  if (!guild)
    return h(
      "section",
      { class: "card" },
      h("h2", {}, "Guild"),
      h("p", { class: "hint" }, "No guild recorded."),
    );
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
      guild.candidates !== null && ". ",
      executor && h("span", {}, "Executed by ", peerName(executor), "."),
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
  const columns = ["Message", "From", "To", "Route", "Size", "Duration"];
  const count = (/** @type {TaskMessage["path"]} */ path) =>
    messages.filter((message) => message.path === path).length;
  const routes = /** @type {TaskMessage["path"][]} */ (["direct", "relayed", "gossip"])
    .filter(count)
    .map((path) => `${count(path)} ${PATHS[path]}`);
  return h(
    "section",
    { class: "card" },
    h(
      "h2",
      {},
      "Messages ",
      h(
        "small",
        {},
        messages.length
          ? `${plural(messages.length, "message")}: ${routes.join(", ")}`
          : "none recorded",
      ),
    ),
    messages.length > 0 &&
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
