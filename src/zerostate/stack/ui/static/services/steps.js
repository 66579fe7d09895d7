// @ts-check
// Division of a time range into chart steps. Pure.

/** @import { Point } from "./api.js" */

const MINUTE_MS = 60_000;

/** Step lengths in minutes, aligned with clock units. */
export const LENGTHS_MIN = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440];

/** A shorter partial step gives an unreliable rate. */
const MIN_PARTIAL_STEP_S = 20;

/**
 * @typedef {object} Steps
 * @property {number} startMs Aligned to a minute.
 * @property {number} endMs
 * @property {number} stepMin
 * @property {string} [environment]
 */

/**
 * Divide a range into steps aligned with its end, so that the last step is complete to within a
 * minute.
 *
 * @param {{startMs: number, endMs: number, environment?: string}} range
 * @param {number} points Approximate maximum number of steps.
 * @returns {Steps}
 */
export function stepsOf({ startMs, endMs, environment }, points) {
  const minStep = (endMs - startMs) / MINUTE_MS / points;
  const stepMin = LENGTHS_MIN.find((step) => step >= minStep) ?? Math.ceil(minStep / 1440) * 1440;
  const end = Math.ceil(endMs / MINUTE_MS);
  const count = Math.max(1, Math.ceil((end - Math.floor(startMs / MINUTE_MS)) / stepMin - 0.5));
  return { startMs: (end - count * stepMin) * MINUTE_MS, endMs, stepMin, ...(environment ? { environment } : {}) };
}

/**
 * Return each step's start time and point, with null for gaps. Rates use the elapsed part of a
 * step.
 *
 * @template {Point} T
 * @param {Steps} steps
 * @param {T[]} points
 * @returns {{timesS: number[], at: (T | null)[]}}
 */
export function fillGaps({ startMs, endMs, stepMin }, points) {
  const known = new Map(points.map((point) => [point.start / 1e6, point]));
  /** @type {number[]} */
  const timesS = [];
  /** @type {(T | null)[]} */
  const at = [];
  for (let atS = startMs / 1000; atS < endMs / 1000; atS += stepMin * 60) {
    const passedS = Math.min(stepMin * 60, endMs / 1000 - atS);
    if (passedS < MIN_PARTIAL_STEP_S && timesS.length) break;
    const point = known.get(atS);
    timesS.push(atS);
    at.push(point ? { ...point, callsPerSecond: point.calls / Math.max(1, passedS) } : null);
  }
  return { timesS, at };
}
