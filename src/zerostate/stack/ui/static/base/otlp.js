// @ts-check
// OTLP/JSON decoding (opentelemetry-proto, trace/v1 and common/v1). Any field may be
// absent because proto3 JSON omits defaults. int64 values are strings.

/** @import { AnyValue, KeyValue } from "../../responses.js" */

const KINDS = ["UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER"];

/**
 * @param {number | string | undefined} kind Number, or the enum's name.
 * @returns {string} Upper case, without prefix; "INTERNAL" when unspecified.
 */
export function kindName(kind) {
  const name = typeof kind === "string" ? kind.replace("SPAN_KIND_", "") : KINDS[kind ?? 0];
  return name === undefined || name === "UNSPECIFIED" || name === "" ? "INTERNAL" : name;
}

/**
 * @param {{code?: number | string} | undefined} status
 * @returns {"UNSET" | "OK" | "ERROR"}
 */
export function statusName(status) {
  const code = status?.code;
  if (code === 2 || code === "STATUS_CODE_ERROR") return "ERROR";
  return code === 1 || code === "STATUS_CODE_OK" ? "OK" : "UNSET";
}

/**
 * @param {string | number | undefined} value uint64 as JSON.
 * @returns {bigint} 0n when absent or malformed.
 */
export function nanos(value) {
  try {
    return BigInt(value ?? 0);
  } catch {
    return 0n;
  }
}

/**
 * @param {AnyValue | undefined} value
 * @returns {{type: string, text: string}} The type name and display text.
 */
export function displayValue(value) {
  if (value?.stringValue !== undefined) return { type: "string", text: value.stringValue };
  if (value?.boolValue !== undefined) return { type: "bool", text: String(value.boolValue) };
  if (value?.intValue !== undefined) return { type: "int", text: String(value.intValue) };
  if (value?.doubleValue !== undefined) return { type: "double", text: String(value.doubleValue) };
  if (value?.bytesValue !== undefined) return { type: "bytes", text: hex(value.bytesValue) };
  if (value?.arrayValue !== undefined || value?.kvlistValue !== undefined) {
    const type = value.arrayValue !== undefined ? "array" : "map";
    const text = JSON.stringify(toJsonValue(value), null, 1);
    const isInline = type === "array" && text.length <= MAX_INLINE_CHARS;
    return { type, text: isInline ? text.replace(/(,?)\n */g, (_, comma) => comma && ", ") : text };
  }
  return { type: "empty", text: "" };
}

/**
 * @param {AnyValue | undefined} value
 * @returns {unknown} A JSON-serialisable value; bytes become hex.
 */
function toJsonValue(value) {
  if (value?.arrayValue) return (value.arrayValue.values ?? []).map(toJsonValue);
  if (value?.kvlistValue) {
    return Object.fromEntries(
      (value.kvlistValue.values ?? []).map((kv) => [kv.key, toJsonValue(kv.value)]),
    );
  }
  if (value?.boolValue !== undefined) return value.boolValue;
  const { type, text } = displayValue(value);
  if (type === "empty") return null;
  const exact = type === "double" || (type === "int" && Number.isSafeInteger(Number(text)));
  return exact && Number.isFinite(Number(text)) ? Number(text) : text;
}

/** @param {string} base64 */
function hex(base64) {
  try {
    const bytes = Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
    return Array.from(bytes, (b) => b.toString(16).padStart(2, "0")).join("");
  } catch {
    return base64;
  }
}

/**
 * @param {KeyValue[] | undefined} attributes
 * @param {string} key
 * @returns {string | null} The display text, or null if the key is absent.
 */
export function attribute(attributes, key) {
  const entry = attributes?.find((kv) => kv.key === key);
  return entry ? displayValue(entry.value).text : null;
}

/** Shorter arrays, such as the values of an HTTP header, are shown on one line. */
const MAX_INLINE_CHARS = 80;
