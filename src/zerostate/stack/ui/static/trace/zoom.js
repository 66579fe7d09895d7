// @ts-check
// Timeline viewport: zoom, pan and URL encoding. Pure.

import { roundStep } from "../base/axis.js";

/** @typedef {{from: number, to: number}} Viewport `from` and `to` are fractions of the trace's duration. */

/** @type {Viewport} */
export const FULL_VIEWPORT = { from: 0, to: 1 };

/** Minimum viewport length; clocks have no finer resolution. */
const MIN_NS = 10;

/**
 * @param {Viewport} viewport
 * @param {number} durationNs Duration of the trace.
 * @returns {Viewport} The viewport clamped to the trace and to the minimum length.
 */
export function clampViewport({ from, to }, durationNs) {
  const length = Math.min(1, Math.max(to - from, durationNs ? MIN_NS / durationNs : 1));
  const start = Math.min(Math.max(from, 0), 1 - length);
  return { from: start, to: start + length };
}

/**
 * @param {Viewport} viewport
 * @param {number} factor Values below 1 zoom in.
 * @param {number} [at] The fixed point, as a fraction of the viewport.
 * @returns {Viewport}
 */
export function scaled({ from, to }, factor, at = 0.5) {
  const length = to - from;
  const fixed = from + at * length;
  return { from: fixed - at * length * factor, to: fixed + (1 - at) * length * factor };
}

/**
 * @param {Viewport} viewport
 * @param {number} by Distance as a fraction of the viewport.
 * @returns {Viewport}
 */
export function moved({ from, to }, by) {
  const distance = by * (to - from);
  return { from: from + distance, to: to + distance };
}

/** @param {Viewport} viewport */
export const isFullViewport = ({ from, to }) => from <= 0 && to >= 1;

/**
 * Return the viewport after a key press, or null if the key is not bound.
 *
 * @param {string} key
 * @param {Viewport} viewport
 * @returns {Viewport | null}
 */
export function byKey(key, viewport) {
  if (key === "+" || key === "=") return scaled(viewport, 0.5);
  if (key === "-") return scaled(viewport, 2);
  if (key === "0") return FULL_VIEWPORT;
  if (key === "<" || key === ",") return moved(viewport, -0.25);
  if (key === ">" || key === ".") return moved(viewport, 0.25);
  return null;
}

/** @type {[string, number][]} */
const UNITS = [
  ["s", 1e9],
  ["ms", 1e6],
  ["µs", 1e3],
  ["ns", 1],
];

const MAX_TICKS = 6;

/**
 * @param {Viewport} viewport
 * @param {number} durationNs
 * @returns {{ticks: {at: number, label: string}[], step: number}} At least one tick, at round times.
 *   `at` and `step` are fractions of the viewport.
 */
export function rulerTicks({ from, to }, durationNs) {
  const [fromNs, lengthNs] = [from * durationNs, (to - from) * durationNs || 1];
  const stepNs = Math.max(1, roundStep(lengthNs / MAX_TICKS));
  const firstNs = Math.ceil(fromNs / stepNs) * stepNs;
  const times = Array.from({ length: MAX_TICKS + 1 }, (_, at) => firstNs + at * stepNs).filter(
    (ns, at) => !at || ns - fromNs <= lengthNs,
  );
  return {
    ticks: times.map((ns) => ({
      at: (ns - fromNs) / lengthNs,
      label: tickLabel(ns, stepNs, times.at(-1)),
    })),
    step: stepNs / lengthNs,
  };
}

/**
 * Format an axis tick with enough digits to distinguish it from its neighbours.
 *
 * @param {number} ns
 * @param {number} stepNs
 * @param {number} [lastNs] The last tick, which determines the unit of the axis.
 */
export function tickLabel(ns, stepNs, lastNs = ns) {
  const [unit, size] = UNITS.find(([, unitNs]) => Math.max(lastNs, stepNs) >= unitNs) ?? UNITS[3];
  const digits = Math.max(0, Math.min(9, 2 - Math.floor(Math.log10((stepNs || 1) / size))));
  return `${Number((ns / size).toFixed(digits))} ${unit}`;
}

/**
 * @param {string | null} text
 * @returns {Viewport} The viewport encoded by `formatViewport`, or the entire trace if invalid.
 */
export function parseViewport(text) {
  const [from, to] = (text ?? "").split("-").map(Number);
  return from >= 0 && from < to && to <= 1 ? { from, to } : FULL_VIEWPORT;
}

/**
 * @param {Viewport} viewport
 * @returns {string | null} The URL parameter value; null for the entire trace.
 */
export function formatViewport(viewport) {
  if (isFullViewport(viewport)) return null;
  const digits = Math.max(3, 2 - Math.floor(Math.log10(viewport.to - viewport.from)));
  return `${viewport.from.toFixed(digits)}-${viewport.to.toFixed(digits)}`;
}
