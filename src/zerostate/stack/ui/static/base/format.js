// @ts-check
// Human-readable formatting of numbers, times, IDs and untrusted text. Pure.

/** @type {[string, number][]} Unit and its length in nanoseconds, longest first. */
const UNITS = [
  ["s", 1e9],
  ["ms", 1e6],
  ["µs", 1e3],
];

/**
 * Format a duration with three significant digits ("1.24 ms"), or as two integer units from one
 * minute up.
 *
 * @param {number} ns
 */
export function duration(ns) {
  if (ns <= 0) return "0 ns";
  // Rounding comes first, because it may reach the next unit.
  const rounded = Number(ns.toPrecision(3));
  if (rounded < 60e9) {
    const [unit, size] = UNITS.find(([, length]) => rounded >= length) ?? ["ns", 1];
    return `${rounded / size} ${unit}`;
  }
  const totalS = Math.round(ns / 1e9);
  const hours = Math.floor(totalS / 3600);
  const minutes = Math.floor(totalS / 60) % 60;
  const seconds = totalS % 60;
  if (hours) return minutes ? `${hours} h ${minutes} min` : `${hours} h`;
  return seconds ? `${minutes} min ${seconds} s` : `${minutes} min`;
}

/**
 * Format a time offset with its sign.
 *
 * @param {number} ns
 */
export function signedDuration(ns) {
  return `${ns < 0 ? "−" : "+"}${duration(Math.abs(ns))}`;
}

/** @param {number} count */
export function number(count) {
  // The first toLocaleString call takes longer than rendering a list of results.
  return Number.isSafeInteger(count)
    ? String(count).replace(/\B(?=(\d{3})+$)/g, ",")
    : count.toLocaleString("en-US");
}

/** @param {number} count */
export function bytes(count) {
  if (count < 1024) return `${count} B`;
  const power = Math.min(4, Math.floor(Math.log2(count) / 10));
  return `${Number((count / 1024 ** power).toPrecision(3))} ${["KiB", "MiB", "GiB", "TiB"][power - 1]}`;
}

/**
 * @param {number} share From 0 to 1.
 */
export function percent(share) {
  return share > 0 && share < 0.01 ? "<1%" : `${Math.round(share * 100)}%`;
}

/**
 * Format a rate with a suitable unit: "12/s", "8.2/min", "3/h".
 *
 * @param {number} perSecond
 */
export function rate(perSecond) {
  const [value, unit] =
    perSecond >= 1
      ? [perSecond, "s"]
      : perSecond >= 1 / 60
        ? [perSecond * 60, "min"]
        : [perSecond * 3600, "h"];
  return `${value < 100 ? Number(value.toPrecision(value < 1 ? 1 : 2)) : number(Math.round(value))}/${unit}`;
}

/**
 * @param {number} count
 * @param {string} noun Singular form; the plural appends "s".
 */
export function plural(count, noun) {
  return `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/**
 * Name the local time zone by its offset at the given time: "UTC", "UTC+2", "UTC-3:30".
 *
 * @param {number} atMs Since the Unix epoch.
 */
export function timeZone(atMs) {
  const west = Math.round(new Date(atMs).getTimezoneOffset());
  if (!west) return "UTC";
  const minutes = Math.abs(west) % 60;
  return `UTC${west < 0 ? "+" : "-"}${Math.floor(Math.abs(west) / 60)}${minutes ? `:${String(minutes).padStart(2, "0")}` : ""}`;
}

/**
 * Format a local date and time with milliseconds and the zone.
 *
 * @param {bigint} ns Since the Unix epoch.
 */
export function dateTime(ns) {
  const date = new Date(Number(ns / 1_000_000n));
  if (Number.isNaN(date.getTime())) return "invalid timestamp";
  const two = (/** @type {number} */ n) => String(n).padStart(2, "0");
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  const time = `${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`;
  return `${day} ${time}.${String(date.getMilliseconds()).padStart(3, "0")} ${timeZone(date.getTime())}`;
}

/**
 * Format a local date and time to the minute, with the zone.
 *
 * @param {bigint} ns Since the Unix epoch.
 */
export function dateMinute(ns) {
  return dateTime(ns).replace(/:\d\d\.\d+/, "");
}

/**
 * Format a relative time in a single unit.
 *
 * @param {bigint} ns Since the Unix epoch.
 * @param {number} nowMs
 */
export function ago(ns, nowMs) {
  const seconds = Math.round(nowMs / 1000 - Number(ns / 1_000_000_000n));
  if (seconds < 2) return "just now";
  if (seconds < 120) return `${seconds} s ago`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min ago`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h ago`;
  return `${Math.round(seconds / 86_400)} days ago`;
}

/**
 * Abbreviate a trace ID, skipping the zero padding of 64-bit IDs such as Zipkin's.
 *
 * @param {string} traceId
 */
export function shortId(traceId) {
  return traceId.replace(/^0{16}/, "").slice(0, 8);
}

/**
 * Invisible and text-reordering characters: control and format characters, except the joiners and
 * selectors that scripts and emoji need.
 */
const INVISIBLE_CHARS =
  /(?![\u200c\u200d\p{Variation_Selector}\u{e0020}-\u{e007f}])[\p{Cc}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;

/** @type {Record<string, string>} */
const NAMED_ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/**
 * Escape an untrusted name for single-line display. Control characters and leading or trailing
 * whitespace become visible.
 *
 * @param {string} text
 */
export function escapeName(text) {
  return text
    .replace(INVISIBLE_CHARS, escapeChar)
    .replace(/^\s+|\s+$/gu, (spaces) => "␣".repeat(spaces.length));
}

/**
 * Escape an untrusted value, preserving whitespace unless the value contains nothing else.
 *
 * @param {string} text
 */
export function escapeValue(text) {
  if (!text.trim()) return escapeName(text);
  return text.replace(INVISIBLE_CHARS, (char) =>
    char === "\n" || char === "\t" ? char : escapeChar(char),
  );
}

/** @param {string} char */
function escapeChar(char) {
  const code = /** @type {number} */ (char.codePointAt(0));
  const digits = code.toString(16);
  if (code < 0x100) return NAMED_ESCAPES[char] ?? `\\x${digits.padStart(2, "0")}`;
  return code < 0x10000 ? `\\u${digits.padStart(4, "0")}` : `\\u{${digits}}`;
}

/**
 * @param {string} text
 * @param {number} maxChars
 * @returns {string} At most `maxChars` characters, ending in "…" if truncated.
 */
export function truncate(text, maxChars) {
  if (text.length <= maxChars) return text;
  // Do not split a surrogate pair.
  return `${text.slice(0, maxChars - 1).replace(/[\ud800-\udbff]$/, "")}…`;
}

/**
 * Parse a trace ID and optional span ID from hex digits, a traceparent (W3C Trace Context, section
 * 3.2) or a trace URL. A prefix is accepted; the query API resolves it.
 *
 * @param {string} text
 * @returns {{traceId: string, spanId: string | null} | null} null if the text is invalid.
 */
export function parseTraceId(text) {
  const line = text
    .trim()
    .toLowerCase()
    .replace(/(^|\/trace\/)0x/, "$1");
  const parent = /^[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}$/.exec(line);
  if (parent) return { traceId: parent[1], spanId: parent[2] };
  const page = /\/trace\/([0-9a-f]{1,32})(?:[?#].*)?$/.exec(line);
  const hex = page ? page[1] : /^[0-9a-f]{1,32}$/.test(line) ? line : null;
  return hex === null || /^0{32}$/.test(hex) ? null : { traceId: hex, spanId: null };
}
