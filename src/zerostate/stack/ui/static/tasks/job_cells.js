// @ts-check
// The names, links and durations in the tables of a job.

/** @import { Job, JobTaskRow } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { duration, number } from "../base/format.js";
import { peerName } from "../base/peers.js";
import { taskUrl } from "./api.js";

/**
 * @param {Job} job
 * @param {JobTaskRow} task
 */
export function urlOf(job, task) {
  return taskUrl({ traceId: job.traceId, taskId: task.taskId, sharesTrace: true });
}

/** @param {JobTaskRow} task */
export function labelOf(task) {
  return task.label || task.taskId.slice(0, 13);
}

/** @param {number | null} ns */
export function time(ns) {
  return ns === null ? "–" : duration(ns);
}

/**
 * @param {Job} job
 * @param {JobTaskRow} task
 */
export function taskLink(job, task) {
  return h("a", { href: urlOf(job, task), "data-nav": true }, untrustedText(labelOf(task)));
}

/**
 * Link to the first `limit` tasks, and count the others.
 *
 * @param {Job} job
 * @param {JobTaskRow[]} tasks
 * @param {number} limit
 * @param {string} [filter] The state by which the table lists them all.
 */
export function taskLinks(job, tasks, limit, filter) {
  const hint = filter ? `; filter the tasks below by the state ${filter}` : "";
  return h(
    "p",
    {},
    ...tasks.slice(0, limit).map((task) => taskLink(job, task)),
    tasks.length > limit && `and ${number(tasks.length - limit)} more${hint}`,
  );
}

/**
 * @param {Job} job
 * @param {{executor: string | null}} work A task, or one of its executions.
 */
export function executorName(job, { executor }) {
  return executor ? peerName(job.executors.find(({ peerId }) => peerId === executor)) : "–";
}
