// @ts-check
// Heatmap geometry and selection state. Pure.

/** @import { History } from "./api.js" */
/** @import { Steps } from "./steps.js" */
import { LENGTHS_MIN } from "./steps.js";

/**
 * A heatmap selection: a time range and a duration range.
 *
 * @typedef {object} Region
 * @property {number} startMs
 * @property {number} endMs
 * @property {number} minUs
 * @property {number} maxUs
 */

/**
 * @typedef {object} Heat
 * @property {number} columns
 * @property {number} rows
 * @property {number} most Highest cell count.
 * @property {{column: number, row: number, count: number}[]} cells Non-empty cells only.
 */

/**
 * @param {Steps} steps
 * @param {History} history
 * @returns {Heat}
 */
export function heatOf({ startMs, endMs, stepMin }, { bounds, points }) {
  const stepMs = stepMin * 60_000;
  const cells = points.flatMap(({ start, counts }) =>
    counts.flatMap((count, row) =>
      count ? [{ column: Math.round((start / 1000 - startMs) / stepMs), row, count }] : [],
    ),
  );
  return {
    columns: Math.max(1, Math.ceil((endMs - startMs) / stepMs)),
    rows: Math.max(1, bounds.length - 1),
    most: Math.max(1, ...cells.map(({ count }) => count)),
    cells,
  };
}

/**
 * Return the region spanned by two corner cells.
 *
 * @param {Steps} steps
 * @param {number[]} bounds
 * @param {{column: number, row: number}} a
 * @param {{column: number, row: number}} b
 * @returns {Region}
 */
export function regionOf({ startMs, stepMin }, bounds, a, b) {
  const stepMs = stepMin * 60_000;
  return {
    startMs: startMs + Math.min(a.column, b.column) * stepMs,
    endMs: startMs + (Math.max(a.column, b.column) + 1) * stepMs,
    minUs: bounds[Math.min(a.row, b.row)],
    maxUs: bounds[Math.max(a.row, b.row) + 1],
  };
}

/**
 * @param {URLSearchParams} params
 * @returns {Region | null}
 */
export function readRegion(params) {
  const [startMs, endMs] = ["from", "to"].map((name) => Date.parse(params.get(name) ?? ""));
  const [minUs, maxUs] = ["min", "max"].map((name) => Number(params.get(name) ?? NaN));
  return startMs < endMs && minUs < maxUs ? { startMs, endMs, minUs, maxUs } : null;
}

/**
 * @param {Region} region
 * @returns {Record<string, string>} For `readRegion`.
 */
export function regionParams({ startMs, endMs, minUs, maxUs }) {
  return {
    from: new Date(startMs).toISOString(),
    to: new Date(endMs).toISOString(),
    min: String(minUs),
    max: String(maxUs),
  };
}

/**
 * Return round durations for the y axis, about `maxTicks` at most.
 *
 * @param {number[]} bounds
 * @param {number} maxTicks
 * @returns {{us: number, row: number}[]} `row` is a fractional row index.
 */
export function durationTicks(bounds, maxTicks) {
  const [low, high] = [bounds[0], bounds[bounds.length - 1]];
  for (const factors of [[1, 2, 5], [1, 3], [1]]) {
    const ticks = [];
    for (let power = Math.floor(Math.log10(low)); power <= Math.log10(high); power++) {
      for (const factor of factors) {
        const us = factor * 10 ** power;
        if (us >= low && us <= high)
          ticks.push({
            us,
            row: Math.log2(us / low) * ((bounds.length - 1) / Math.log2(high / low)),
          });
      }
    }
    if (ticks.length <= maxTicks || factors.length === 1) return ticks;
  }
  return [];
}

/**
 * Return round local times for the x axis.
 *
 * @param {Steps} steps
 * @param {number} maxTicks
 * @returns {number[]} In ms since the Unix epoch.
 */
export function timeTicks({ startMs, endMs }, maxTicks) {
  const apart =
    LENGTHS_MIN.find((minutes) => (endMs - startMs) / 60_000 / minutes <= Math.max(1, maxTicks)) ??
    10_080;
  const zoneMs = new Date(startMs).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (
    let at = Math.ceil((startMs - zoneMs) / 60_000 / apart);
    at * apart * 60_000 + zoneMs <= endMs;
    at++
  )
    ticks.push(at * apart * 60_000 + zoneMs);
  return ticks;
}
