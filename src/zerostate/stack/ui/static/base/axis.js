// @ts-check
// Linear axes with round ticks in a single unit. Pure.

import { duration, number } from "./format.js";

/** @typedef {{size: number, suffix: string}} Unit `size` is in the unit of the values. */

/** @param {number} minimum Positive. */
export function roundStep(minimum) {
  const power = 10 ** Math.floor(Math.log10(minimum));
  return power * ([1, 2, 5].find((factor) => factor * power >= minimum * (1 - 1e-9)) ?? 10);
}

/**
 * @param {number} perSecond The highest value.
 * @returns {Unit}
 */
export function rateUnit(perSecond) {
  return perSecond >= 1
    ? { size: 1, suffix: "/s" }
    : perSecond >= 1 / 60
      ? { size: 1 / 60, suffix: "/min" }
      : { size: 1 / 3600, suffix: "/h" };
}

/**
 * @param {number} us The highest value.
 * @returns {Unit}
 */
export function microsUnit(us) {
  return us >= 1e6
    ? { size: 1e6, suffix: " s" }
    : us >= 1e3
      ? { size: 1e3, suffix: " ms" }
      : { size: 1, suffix: " µs" };
}

/**
 * @param {number[]} values The axis includes these and zero.
 * @param {(value: number) => string} format
 * @param {(highest: number) => Unit | undefined} [unitOf] Defaults to the unit in which `format` shows the
 *   highest tick, if that is a decimal multiple.
 * @returns {{ticks: number[], labels: string[]}}
 */
export function valueAxis(values, format, unitOf) {
  const finite = values.filter(Number.isFinite);
  const [low, max] = [
    finite.reduce((a, b) => Math.min(a, b), 0),
    finite.reduce((a, b) => Math.max(a, b), 0),
  ];
  const high = low < max ? max : 1;
  const given = unitOf?.(Math.max(high, -low));
  const size = given?.size ?? 1;
  const step = roundStep((high - low) / size / 4) * size;
  const first = Math.floor(low / step);
  const ticks = Array.from(
    { length: Math.ceil(high / step - 1e-9) - first + 1 },
    (_, at) => (first + at) * step,
  );
  const unit = given ?? decimalUnit(Math.max(...ticks.map(Math.abs)), format);
  const label = (/** @type {number} */ tick) =>
    unit
      ? `${(tick / unit.size).toLocaleString("en-US", { maximumSignificantDigits: 6 })}${unit.suffix}`
      : format(tick);
  return { ticks, labels: ticks.map((tick) => (tick ? label(tick) : "0")) };
}

/**
 * @param {number} value
 * @param {(value: number) => string} format
 * @returns {Unit | null}
 */
function decimalUnit(value, format) {
  const [, digits = "", suffix = ""] = /^([\d,.]+)(\D*)$/.exec(format(value)) ?? [];
  const size = value / Number(digits.replaceAll(",", ""));
  return Math.abs(Math.log10(size) - Math.round(Math.log10(size))) < 1e-6 ? { size, suffix } : null;
}

/**
 * Format a tick of a logarithmic duration axis. Its round values are decimal, so seconds are the
 * largest unit.
 *
 * @param {number} ns
 */
export function logTickLabel(ns) {
  return ns < 6e10 ? duration(ns) : `${number(Math.round(ns / 1e9))} s`;
}

/**
 * Return the centre of a tick's label, moved left as far as needed to end at `rightPx`.
 *
 * @param {number} tickPx
 * @param {number} widthPx The width of the label.
 * @param {number} rightPx
 */
export function labelCentre(tickPx, widthPx, rightPx) {
  return Math.min(tickPx, rightPx - widthPx / 2);
}
