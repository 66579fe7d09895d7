// @ts-check
// How a task went: its stages, its guild, and the way of its messages.

/** @import { Message, Stage, Task } from "./api.js" */
import { h, outside } from "../base/dom.js";
import { bytes, duration, plural } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { address, rangeParams } from "../base/timerange.js";
import { figureLabel, figureValue, stageLabel, warningLabel } from "./labels.js";

/** @param {Task} task */
export function stagesCard(task) {
  const starts = task.stages.map((one) => Number(BigInt(one.startTimeUnixNano) - BigInt(task.startTimeUnixNano)));
  const total = Math.max(1, ...task.stages.map((one, index) => starts[index] + Number(one.durationNano)));
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "What happened"),
    h("ol", { class: "stages" }, ...task.stages.map((one, index) => stage(task, one, Math.max(0, starts[index]), total))),
    ...task.limits.filter(({ used }) => used !== null).map(limit),
    task.warnings.length > 0 &&
      h(
        "ul",
        { class: "warnings" },
        ...task.warnings.map(({ name, ratio, text }) =>
          h("li", {}, h("span", { class: "mark warn" }, "Note"), ` ${warningLabel(name)}`, ratio !== null && `: ${Math.round(ratio * 100)}%`, text && h("pre", {}, text)),
        ),
      ),
  );
}

/**
 * @param {Task} task
 * @param {Stage} one
 * @param {number} startNs Since the task began.
 * @param {number} totalNs
 */
function stage(task, one, startNs, totalNs) {
  const bar = h("span", { class: "stage-bar", "aria-hidden": "true" });
  bar.style.setProperty("--from", `${(100 * startNs) / totalNs}%`);
  bar.style.setProperty("--length", `${(100 * Number(one.durationNano)) / totalNs}%`);
  return h(
    "li",
    { class: `${one.isPhase ? "phase" : ""} ${one.error ? "failed" : ""}` },
    h("a", { href: `/trace/${task.traceId}?span=${one.spanId}`, "data-nav": true, title: one.name }, outside(stageLabel(one.name))),
    h("span", { class: "stage-track" }, bar),
    h("span", { class: "stage-time" }, duration(Number(one.durationNano)), one.error && h("span", { class: "mark error" }, outside(one.error))),
  );
}

/** @param {Task["limits"][number]} one */
function limit({ name, used, limit: most }) {
  const ratio = Number(used) / Number(most);
  return h(
    "p",
    { class: "limit" },
    h("span", {}, figureLabel(name)),
    h("meter", { min: 0, max: 1, high: 0.8, value: Math.min(1, ratio), "aria-label": `${figureLabel(name)}, used of its limit` }),
    h("small", {}, `${figureValue(name, used ?? "")} of ${figureValue(name, most)}`),
  );
}

/** @param {Task} task */
export function guildCard({ guild, executor }) {
  if (!guild) return h("section", { class: "card" }, h("h2", {}, "Guild"), h("p", { class: "hint" }, "No span mentions a guild."));
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Guild ", h("small", {}, "the peers that formed for this task")),
    h(
      "table",
      { class: "data" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Member"), h("th", { scope: "col" }, "Role"))),
      h("tbody", {}, ...guild.members.map((member) => h("tr", {}, h("td", {}, peerName(member)), h("td", {}, member.role)))),
    ),
    h("p", { class: "hint" }, "Wanted: ", outside(guild.capabilities.join(", "), "", "nothing in particular")),
    h(
      "p",
      { class: "hint" },
      guild.candidates !== null && `${plural(guild.candidates, "member")} could run it`,
      guild.bids !== null && `, ${guild.bids} bid`,
      guild.asked !== null && `, ${guild.asked} ${guild.asked === 1 ? "was" : "were"} asked`,
      ". ",
      executor && h("span", {}, "It ran on ", peerName(executor), "."),
    ),
    ...guild.declined.map(({ peer, error }) => h("p", {}, h("span", { class: "mark warn" }, "Declined"), " ", peerName(peer), ": ", outside(error))),
  );
}

const PATHS = { gossip: "by gossip", direct: "directly", relayed: "through a relay" };

/** @param {Task} task */
export function messagesCard({ messages, traceId }) {
  const columns = ["Message", "From", "To", "Way", "Size", "Time"];
  const count = (/** @type {Message["path"]} */ path) => messages.filter((one) => one.path === path).length;
  const ways = /** @type {Message["path"][]} */ (["direct", "relayed", "gossip"]).filter(count).map((path) => `${count(path)} ${PATHS[path]}`);
  return h(
    "section",
    { class: "card" },
    h("h2", {}, "Network ", h("small", {}, messages.length ? `${plural(messages.length, "message")}: ${ways.join(", ")}` : "no span mentions a message")),
    messages.length > 0 &&
      h(
        "div",
        { class: "scroll", tabindex: 0, role: "region", "aria-label": "Messages of the task" },
        h(
          "table",
          { class: "data messages blocks" },
          h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col", class: name === "Size" || name === "Time" ? "n" : "" }, name)))),
          h("tbody", {}, ...messages.map((one) => messageRow(one, traceId))),
        ),
      ),
  );
}

/**
 * @param {Message} one
 * @param {string} traceId
 */
function messageRow(one, traceId) {
  const to = one.to ? peerName(one.to) : h("span", {}, "everybody");
  const reached = one.receivers === null ? null : h("a", { href: spreadOf(one), "data-nav": true }, `reached ${plural(one.receivers, "peer")}`);
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, h("a", { href: `/trace/${traceId}?span=${one.spanId}`, "data-nav": true }, outside(one.type))),
    h("td", { "data-label": "From" }, peerName(one.from)),
    h("td", { "data-label": "To" }, to),
    h("td", { "data-label": "Way" }, PATHS[one.path], one.relay && h("span", {}, ": ", peerName(one.relay)), reached && ", ", reached, one.attempts > 1 && `, sent ${one.attempts} times`, " ", one.error && h("span", { class: "mark error" }, outside(one.error))),
    h("td", { class: "n", "data-label": "Size" }, one.bytes === null ? "–" : bytes(one.bytes)),
    h("td", { class: "n", "data-label": "Time" }, duration(Number(one.durationNano))),
  );
}

/** Time around a message in which peers look like they did then. */
const AROUND_MS = 600_000;

/** @param {Message} one */
function spreadOf({ messageId, startTimeUnixNano }) {
  const atMs = Number(BigInt(startTimeUnixNano) / 1_000_000n);
  const range = { startMs: atMs - AROUND_MS, endMs: atMs + AROUND_MS, lookback: "" };
  return address("/network", { ...rangeParams(range), message: messageId });
}
