// @ts-check
// The names, links and durations in the tables of a job.

/** @import { Job, JobTaskRow } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { duration } from "../base/format.js";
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
 * @param {Job} job
 * @param {{executor: string | null}} work A task, or one of its executions.
 */
export function executorName(job, { executor }) {
  return executor ? peerName(job.executors.find(({ peerId }) => peerId === executor)) : "–";
}
