// @ts-check
// Scatter plot scales: linear time on the x axis, logarithmic duration on the y axis. Pure.

/**
 * @typedef {object} Axes
 * @property {number} fromMs
 * @property {number} toMs
 * @property {number} minNs
 * @property {number} maxNs
 * @property {number} width In pixels, like `height`.
 * @property {number} height
 *
 * @typedef {{atMs: number, durationNs: number}} DataPoint
 */

/** Space around the outermost points, in pixels. */
const MARGIN = 10;

/** Shorter durations are clamped to this value, since log(0) is undefined. */
const MIN_NS = 100;

const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000];
const STEPS_MS = [
  ...[0.001, 0.01, 0.1, 1, 10, 100],
  ...[SECOND, 2 * SECOND, 5 * SECOND, 10 * SECOND, 30 * SECOND],
  ...[MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE, 30 * MINUTE],
  ...[HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, DAY, 2 * DAY, 7 * DAY],
];

/**
 * @param {DataPoint[]} points At least one.
 * @param {number} width
 * @param {number} height
 * @returns {Axes} Axes that contain all points.
 */
export function axesOf(points, width, height) {
  let [fromMs, toMs, minNs, maxNs] = [Infinity, -Infinity, Infinity, MIN_NS];
  for (const { atMs, durationNs } of points) {
    fromMs = Math.min(fromMs, atMs);
    toMs = Math.max(toMs, atMs);
    minNs = Math.min(minNs, Math.max(durationNs, MIN_NS));
    maxNs = Math.max(maxNs, durationNs);
  }
  // Centre a single point.
  if (toMs - fromMs < 0.001) [fromMs, toMs] = [fromMs - SECOND, toMs + SECOND];
  if (maxNs < minNs * 1.5) [minNs, maxNs] = [minNs / 2, maxNs * 2];
  return { fromMs, toMs, minNs, maxNs, width, height };
}

/**
 * @param {Axes} axes
 * @param {DataPoint} point
 * @returns {[number, number]} Pixels from the left and from the top.
 */
export function pixelOf({ fromMs, toMs, minNs, maxNs, width, height }, { atMs, durationNs }) {
  const right = (atMs - fromMs) / (toMs - fromMs);
  const up = Math.log(Math.max(durationNs, MIN_NS) / minNs) / Math.log(maxNs / minNs);
  return [MARGIN + right * (width - 2 * MARGIN), height - MARGIN - up * (height - 2 * MARGIN)];
}

/**
 * Invert `pixelOf`.
 *
 * @param {Axes} axes
 * @param {number} x
 * @param {number} y
 * @returns {DataPoint}
 */
export function pointAtPixel({ fromMs, toMs, minNs, maxNs, width, height }, x, y) {
  const right = (x - MARGIN) / (width - 2 * MARGIN);
  const up = (height - MARGIN - y) / (height - 2 * MARGIN);
  return { atMs: fromMs + right * (toMs - fromMs), durationNs: minNs * (maxNs / minNs) ** up };
}

/** Tick mantissas from 1 to 10, from coarse to fine. */
const ROUND = [
  [1],
  [1, 2, 5],
  [1, 1.5, 2, 3, 4, 5, 7],
  Array.from({ length: 90 }, (_, at) => 1 + at / 10),
];

/** Minimum spacing between grid lines, in pixels. */
const LINE = 24;

/**
 * @param {Axes} axes
 * @returns {number[]} Round durations within the axis range.
 */
export function durationTicks({ minNs, maxNs, height }) {
  /** @type {number[]} */
  let ticks = [];
  for (const numbers of ROUND) {
    ticks = [];
    for (let power = Math.floor(Math.log10(minNs)); 10 ** power <= maxNs; power += 1) {
      ticks.push(
        ...numbers
          .map((value) => value * 10 ** power)
          .filter((value) => value >= minNs && value <= maxNs),
      );
    }
    if (ticks.length > 2) break;
  }
  const every = Math.ceil((ticks.length * LINE) / height);
  return ticks.filter((_, at) => at % every === 0);
}

/**
 * @param {Axes} axes
 * @param {number} offsetMs Local UTC offset.
 * @returns {{atMs: number, label: string}[]}
 */
export function timeTicks({ fromMs, toMs, width }, offsetMs) {
  const minimum = ((toMs - fromMs) * 90) / width;
  const step =
    STEPS_MS.find((value) => value >= minimum) ?? Math.ceil(minimum / (7 * DAY)) * 7 * DAY;
  const ticks = [];
  for (let at = Math.ceil((fromMs + offsetMs) / step) * step; at <= toMs + offsetMs; at += step) {
    const text = new Date(at).toISOString();
    const label =
      step >= DAY
        ? text.slice(5, 10)
        : step >= MINUTE
          ? text.slice(11, 16)
          : step >= SECOND
            ? text.slice(11, 19)
            : text.slice(14, 23);
    ticks.push({ atMs: at - offsetMs, label });
  }
  return ticks;
}

/**
 * @param {[number, number][]} pixels
 * @param {number} x
 * @param {number} y
 * @param {number} reach In pixels.
 * @returns {number} Index of the nearest point, or -1 if none is within `reach`.
 */
export function nearest(pixels, x, y, reach) {
  let [best, minimum] = [-1, reach * reach];
  for (const [at, [left, top]] of pixels.entries()) {
    const distance = (left - x) ** 2 + (top - y) ** 2;
    if (distance <= minimum) [best, minimum] = [at, distance];
  }
  return best;
}
