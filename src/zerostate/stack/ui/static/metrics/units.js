// @ts-check
// Formatting of metric values by their UCUM unit. Pure.

import { duration } from "../base/format.js";

/** @type {Map<string, number>} */
const NANOSECONDS = new Map([
  ["ns", 1],
  ["us", 1e3],
  ["ms", 1e6],
  ["milliseconds", 1e6],
  ["s", 1e9],
  ["seconds", 1e9],
  ["min", 6e10],
  ["h", 3.6e12],
]);

/** @type {Map<string, number>} */
const BYTES = new Map([
  ["By", 1],
  ["bytes", 1],
  ["kBy", 1e3],
  ["KiBy", 2 ** 10],
  ["MBy", 1e6],
  ["MiBy", 2 ** 20],
  ["GBy", 1e9],
  ["GiBy", 2 ** 30],
]);

/**
 * @param {number} value Not negative.
 * @param {string[]} [suffixes] For each power of 1,000. Decimal prefixes keep axis ticks round.
 */
function plain(value, suffixes = ["", "k", "M", "G", "T"]) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${Number((value / 1000 ** power).toPrecision(3))}${suffixes[power]}`;
}

/**
 * @param {{name: string, kind: string, unit: string}} metric
 * @param {string} statistic
 * @returns {(value: number) => string}
 */
export function formatter({ name, kind, unit }, statistic) {
  // The count and the rate of a histogram are of observations, which have no unit.
  const isCount = kind === "histogram" && (statistic === "count" || statistic === "rate");
  const format = isCount ? plain : inUnit(name, unit);
  const suffix = statistic === "rate" ? "/s" : "";
  return (value) => `${value < 0 ? "-" : ""}${format(Math.abs(value))}${suffix}`;
}

/**
 * @param {string} name
 * @param {string} unit
 * @returns {(value: number) => string}
 */
function inUnit(name, unit) {
  const [ns, size] = [NANOSECONDS.get(unit), BYTES.get(unit)];
  if (ns)
    return (value) => (value * ns < 6e10 ? duration(value * ns) : `${plain((value * ns) / 1e9)} s`);
  if (size) return (value) => plain(value * size, [" B", " kB", " MB", " GB", " TB"]);
  // The unit "1" also denotes plain counts; by convention, only utilisations are ratios.
  if (unit === "1" && name.endsWith("utilization")) return (value) => `${plain(value * 100)}%`;
  if (unit === "%") return (value) => `${plain(value)}%`;
  return unit === "" || unit === "1" || unit.startsWith("{")
    ? plain
    : (value) => `${plain(value)} ${unit}`;
}
