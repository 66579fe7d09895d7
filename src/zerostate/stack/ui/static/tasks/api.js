// @ts-check
// Client for `/api/zs/tasks`: tasks of the peer network.

/** @import { Job, JobList, Task, TaskList, TasksVerdict } from "../../responses.js" */
/** @import { Peer } from "../base/peers.js" */
/** @import { Judgement, State } from "./labels.js" */
import { getJson } from "../base/api.js";

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {typeof getJson} [get]
 * @returns {Promise<TaskList>}
 */
export function getTasks(query, signal, get = getJson) {
  return get(`/api/zs/tasks?${query}`, signal);
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @param {string | null} [taskId] Selects a task in a trace that has several.
 * @returns {Promise<Task>}
 */
export function getTask(traceId, signal, taskId) {
  const query = taskId ? `?task=${encodeURIComponent(taskId)}` : "";
  return getJson(`/api/zs/tasks/${encodeURIComponent(traceId)}${query}`, signal);
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @returns {Promise<JobList>}
 */
export function getJobs(query, signal) {
  return getJson(`/api/zs/jobs?${query}`, signal);
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @param {string | null} jobId Selects a job in a trace that has several.
 * @returns {Promise<Job>}
 */
export function getJob(traceId, signal, jobId) {
  const query = jobId ? `?job=${encodeURIComponent(jobId)}` : "";
  return getJson(`/api/zs/jobs/${encodeURIComponent(traceId)}${query}`, signal);
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<TasksVerdict>}
 */
export function getVerdict(traceId, signal) {
  return getJson(`/api/zs/tasks/${encodeURIComponent(traceId)}/verdict`, signal);
}

/** @param {{traceId: string, jobId: string | null}} job */
export function jobUrl({ traceId, jobId }) {
  return `/job/${traceId}?job=${encodeURIComponent(jobId ?? "")}`;
}

/** @param {{traceId: string, taskId: string | null, sharesTrace?: boolean}} task */
export function taskUrl({ traceId, taskId, sharesTrace }) {
  return sharesTrace && taskId
    ? `/task/${traceId}?task=${encodeURIComponent(taskId)}`
    : `/task/${traceId}`;
}
