// @ts-check
// Division of a time range into chart steps. Pure.

/** @import { Point } from "../../responses.js" */

const MINUTE_MS = 60_000;

/** Step lengths in minutes, aligned with clock units. */
export const LENGTHS_MIN = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440];

/** A shorter partial step gives an unreliable rate. */
const MIN_PARTIAL_STEP_S = 20;

/** Fitting a range to the data leaves at least this many minutes. */
export const MIN_FITTED_MIN = 5;

/**
 * @typedef {object} Steps
 * @property {number} startMs Aligned to a minute.
 * @property {number} endMs
 * @property {number} stepMin
 * @property {string} [environment]
 */

/**
 * Divide a range into steps aligned with its end, so that the last step is complete to within a
 * minute. Steps of several hours start on the hour instead, so that hourly rollups can serve them.
 *
 * @param {{startMs: number, endMs: number, environment?: string}} range
 * @param {number} points Approximate maximum number of steps.
 * @returns {Steps}
 */
export function stepsOf({ startMs, endMs, environment }, points) {
  const minStep = (endMs - startMs) / MINUTE_MS / points;
  const stepMin = LENGTHS_MIN.find((step) => step >= minStep) ?? Math.ceil(minStep / 1440) * 1440;
  const unitMin = stepMin > 60 ? 60 : 1;
  const end = Math.ceil(endMs / MINUTE_MS / unitMin) * unitMin;
  const count = Math.max(1, Math.ceil((end - Math.floor(startMs / MINUTE_MS)) / stepMin - 0.5));
  return {
    startMs: (end - count * stepMin) * MINUTE_MS,
    endMs,
    stepMin,
    ...(environment ? { environment } : {}),
  };
}

/**
 * Drop the time before the oldest stored span, and divide the rest into about as many steps.
 *
 * @param {Steps} steps
 * @param {number} dataStartMs
 * @returns {Steps}
 */
export function fitSteps(steps, dataStartMs) {
  const { startMs, endMs, stepMin } = steps;
  const fromMs = Math.min(dataStartMs, endMs - MIN_FITTED_MIN * MINUTE_MS);
  if (dataStartMs >= endMs || fromMs < startMs + stepMin * MINUTE_MS) return steps;
  const fitted = stepsOf({ ...steps, startMs: fromMs }, (endMs - startMs) / MINUTE_MS / stepMin);
  // Rounding must not cut off the first spans.
  return fitted.startMs > fromMs
    ? { ...fitted, startMs: fitted.startMs - fitted.stepMin * MINUTE_MS }
    : fitted;
}

/**
 * Return each step's start time and point, with null for gaps.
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
    if (passedS < MIN_PARTIAL_STEP_S && at.some(Boolean)) break;
    timesS.push(atS);
    at.push(known.get(atS) ?? null);
  }
  return { timesS, at };
}
