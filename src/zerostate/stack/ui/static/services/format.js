// @ts-check
// Ratio, duration and timestamp formatting for the service views. Pure.

import { dateMinute, duration, rate } from "../base/format.js";

export const ESTIMATE_HINT =
  "Rates marked ~, with their error ratios and percentiles, are estimated from sampled spans.";

export const INCOMPLETE_HINT =
  "Some traces have not been read yet, so jobs, rejections and failures with HTTP 200 may be miscounted.";

export const BACKGROUND_HINT =
  "This service has no requests or jobs. These figures count its spans, and no total of requests includes them.";

/** @param {{calls: number, rejected?: number}} metrics */
export const rejectedRatio = ({ calls, rejected = 0 }) => (calls ? rejected / calls : 0);

/** The share of failed requests from which a figure is red. Busy services always have a few. */
export const RED_RATIO = 0.01;

/** @param {{errorRatio: number}} metrics */
export const failureClass = ({ errorRatio }) => (errorRatio >= RED_RATIO ? "bad" : "");

/** @param {{callsPerSecond: number, estimated?: boolean}} metrics */
export function formatRate({ callsPerSecond, estimated }) {
  return `${estimated ? "~" : ""}${rate(callsPerSecond)}`;
}

/** @param {number} ratio From 0 to 1. */
export function formatRatio(ratio) {
  if (ratio <= 0) return "0%";
  if (ratio < 0.001) return "<0.1%";
  return `${Number((ratio * 100).toPrecision(ratio < 0.1 ? 2 : 3))}%`;
}

/** @param {number} us */
export function formatMicros(us) {
  return duration(us * 1000);
}

/** @param {number} atMs Since the Unix epoch. */
export function formatTimestamp(atMs) {
  return dateMinute(BigInt(Math.round(atMs)) * 1_000_000n);
}
