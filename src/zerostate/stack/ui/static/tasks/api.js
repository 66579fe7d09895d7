// @ts-check
// Client for `/api/zs/tasks`: tasks of the peer network.

/** @import { Peer } from "../base/peers.js" */
/** @import { Figure, Judgement, State } from "./labels.js" */
import { getJson } from "../base/api.js";

/**
 * @typedef {object} Progress The current phase of a task, or the one in which it stopped.
 * @property {string} phase
 * @property {string} spanId
 * @property {boolean} isStopped
 * @property {string} elapsedNano Time in this phase.
 * @property {string | null} stderr
 *
 * @typedef {object} TaskSummary
 * @property {string} traceId
 * @property {string | null} taskId
 * @property {boolean} [sharesTrace] In the list: whether the trace has other tasks.
 * @property {string | null} jobId
 * @property {string | null} label The name of a job's input.
 * @property {string | null} program
 * @property {State} state
 * @property {{type: string, message: string, stderr?: string} | null} error
 * @property {string} startTimeUnixNano
 * @property {string | null} durationNano null while the task is running.
 * @property {string | null} elapsedNano Set instead of the duration if the task has heartbeats.
 * @property {Progress | null} progress
 * @property {Peer | null} requester
 * @property {Peer | null} executor
 * @property {string | null} price null without a signed receipt.
 * @property {Judgement} judgement
 * @property {"confirmed" | "contradicted" | "disputed" | "replaced" | "undecided" | "none"} rerun
 * @property {string} rerunText
 * @property {string} why
 *
 * @typedef {object} Stage
 * @property {string} name
 * @property {string} spanId
 * @property {boolean} isPhase Whether this is an execution phase on the executor.
 * @property {"running" | "abandoned" | "ended" | null} state null once the span is exported.
 * @property {string} service
 * @property {string} startTimeUnixNano
 * @property {string} durationNano
 * @property {string | null} error
 *
 * @typedef {object} Guild
 * @property {string} guildId
 * @property {string[]} capabilities
 * @property {(Peer & {role: string})[]} members
 * @property {number | null} candidates
 * @property {number | null} bids
 * @property {number | null} asked
 * @property {{peer: Peer | null, error: string}[]} declined
 *
 * @typedef {object} Message
 * @property {string} type
 * @property {string} spanId
 * @property {"gossip" | "direct" | "relayed"} path
 * @property {Peer | null} from
 * @property {Peer | null} to
 * @property {Peer | null} relay
 * @property {string | null} messageId
 * @property {number | null} receivers Set for gossip messages only.
 * @property {number | null} bytes
 * @property {string} startTimeUnixNano
 * @property {string} durationNano
 * @property {number} attempts
 * @property {string | null} error
 *
 * @typedef {object} Payment
 * @property {string} channelId
 * @property {string} nonce
 * @property {string} amount
 * @property {string} paidInChannel
 * @property {string} deposit
 * @property {string} chainId
 *
 * @typedef {{traceIds: string[], transactions: string[], blocks: string[], nonces: string[]}} Settlement
 *
 * @typedef {object} TaskDetails
 * @property {string} verdict
 * @property {string[]} reasons
 * @property {Figure[]} figures
 * @property {Stage[]} stages
 * @property {Guild | null} guild
 * @property {Message[]} messages
 * @property {{name: string, used: string | null, limit: string}[]} limits
 * @property {{name: string, spanId: string, ratio: number | null, text: string | null}[]} warnings
 * @property {Record<string, string> | null} receipt
 * @property {Payment | null} payment
 * @property {Settlement | null} settlement
 *
 * @typedef {TaskSummary & TaskDetails} Task
 *
 * @typedef {object} JobSummary In the list, the totals are null until the job ends.
 * @property {string} traceId
 * @property {string} jobId
 * @property {string} name
 * @property {string} state
 * @property {Peer} requester
 * @property {number} runs
 * @property {string} startTimeUnixNano
 * @property {string} durationNano The total of all runs.
 * @property {number | null} inputs
 * @property {number | null} completed
 * @property {number | null} failed
 * @property {string | null} cost
 * @property {string | null} budget
 *
 * @typedef {object} JobTask
 * @property {string} taskId
 * @property {string} label
 * @property {number} attempt
 * @property {string} state
 * @property {{type: string, message: string} | null} error
 * @property {number | null} failureGroup Index into the job's `failures`.
 * @property {string | null} executor
 * @property {string | null} price
 * @property {number} waitNano
 * @property {number | null} runNano
 * @property {boolean} isStraggler
 * @property {{executor: string, state: string, offsetNano: number, durationNano: number, compileNano: number, isStraggler: boolean}[]} executions
 *
 * @typedef {object} JobDetails
 * @property {{type: string, message: string, stderr: string}[]} failures One example of each cause, most frequent first.
 * @property {string} summary Where the time went.
 * @property {string} tasksCost
 * @property {string} checksCost
 * @property {number} running
 * @property {number} queued
 * @property {number} retried
 * @property {number} extentNano From the start of the first run to the end of the last.
 * @property {number | null} medianNano
 * @property {number | null} stragglerNano
 * @property {(Peer & {completed: number, failed: number, running: number, stragglers: number, medianNano: number | null, cost: string})[]} executors
 * @property {JobTask[]} tasks
 * @property {boolean} partial
 *
 * @typedef {JobSummary & JobDetails} Job
 */

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @returns {Promise<{tasks: TaskSummary[], omittedTasks?: number, nextPageToken?: string, partial?: boolean}>}
 */
export function getTasks(query, signal) {
  return getJson(`/api/zs/tasks?${query}`, signal);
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
 * @returns {Promise<{jobs: JobSummary[], partial: boolean}>}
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

/** @param {{traceId: string, jobId: string | null}} job */
export function jobUrl({ traceId, jobId }) {
  return `/job/${traceId}?job=${encodeURIComponent(jobId ?? "")}`;
}

/** @param {Pick<TaskSummary, "traceId" | "taskId" | "sharesTrace">} task */
export function taskUrl({ traceId, taskId, sharesTrace }) {
  return sharesTrace && taskId ? `/task/${traceId}?task=${encodeURIComponent(taskId)}` : `/task/${traceId}`;
}
