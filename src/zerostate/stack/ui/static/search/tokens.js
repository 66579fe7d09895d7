// @ts-check
// Error-tolerant TraceQL tokeniser. Pure.

/**
 * @typedef {"blank" | "comment" | "duration" | "number" | "attribute" | "word" | "string" | "operator" | "wrong"} Kind
 * @typedef {object} Token
 * @property {Kind} kind
 * @property {string} text
 * @property {number} start Offset into the query.
 */

/** One element of an attribute name; quoted parts may contain any character. */
const NAME = String.raw`(?:[^\s{}()=~!<>&\|^,"]|"(?:[^"\\]|\\.)*(?:"|$))`;

// Unlike the server's lexer, this accepts unterminated strings and empty names.
const TOKEN = new RegExp(
  [
    String.raw`(?<blank>\s+)`,
    String.raw`(?<comment>\/\/[^\n]*|\/\*.*?(?:\*\/|$))`,
    String.raw`(?<duration>(?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:ns|us|µs|μs|ms|[smhdwy]))+(?!\w))`,
    String.raw`(?<number>(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][\-+]?[0-9]+)?(?!\w))`,
    String.raw`(?<attribute>(?:span|resource|event|link|instrumentation|parent)?\.${NAME}*)`,
    String.raw`(?<word>[A-Za-z_]\w*(?::\w*)?)`,
    String.raw`(?<string>"(?:[^"\\]|\\.)*(?:"|\\?$)|${"`[^`]*(?:`|$)"})`,
    String.raw`(?<operator>->>|<<-|[&!](?:>>|<<|[<>~])|[!=<>]=|=~|>>|<<|&&|\|\||[{}()\|,=<>~!+\-*\/%^])`,
    String.raw`(?<wrong>.)`,
  ].join("|"),
  "gsu",
);

/**
 * @param {string} query
 * @returns {Token[]} Tokens whose texts concatenate to the query.
 */
export function tokens(query) {
  return [...query.matchAll(TOKEN)].map((match) => {
    const groups = /** @type {Record<string, string | undefined>} */ (match.groups);
    const kind = /** @type {Kind} */ (
      Object.keys(groups).find((name) => groups[name] !== undefined)
    );
    return { kind, text: match[0], start: match.index };
  });
}

/**
 * @param {string} query
 * @returns {Token[]} Tokens other than whitespace and comments.
 */
export function significantTokens(query) {
  return tokens(query).filter(({ kind }) => kind !== "blank" && kind !== "comment");
}

/** TraceQL metrics functions. */
export const METRICS_FUNCTIONS = [
  "rate",
  "count_over_time",
  "avg_over_time",
  "min_over_time",
  "max_over_time",
  "sum_over_time",
  "quantile_over_time",
  "histogram_over_time",
  "compare",
];

/**
 * @param {Token} token
 * @returns {boolean} Whether the token is a metrics function; no field shares these names.
 */
export const isMetricsFunction = ({ kind, text }) =>
  kind === "word" && METRICS_FUNCTIONS.includes(text);

/** @param {string} query */
export function isMetrics(query) {
  return significantTokens(query).some(isMetricsFunction);
}

/**
 * Return the span selector of the first series in a metrics query.
 *
 * @param {string} query
 */
export function spanSelectorOf(query) {
  const parts = significantTokens(query);
  const measure = parts.findIndex(isMetricsFunction);
  if (measure < 1) return measure < 0 ? query : "{ }";
  let [depth, first] = [0, 0];
  // Scan back to the enclosing parenthesis, if any.
  for (let at = measure - 1; at >= 0 && !first; at -= 1) {
    if (parts[at].text === ")") depth += 1;
    else if (parts[at].text === "(" && depth-- === 0) first = parts[at].start + 1;
  }
  return query.slice(first, parts[measure - 1].start).trim() || "{ }";
}

/**
 * @param {string} literal A double-quoted or backquoted literal.
 * @returns {string | null} null if the literal is invalid or unterminated.
 */
export function unquoted(literal) {
  if (/^`[^`]*`$/.test(literal)) return literal.slice(1, -1);
  try {
    // TraceQL allows literal newlines and tabs; JSON does not.
    const text = JSON.parse(
      literal.replace(/[\n\r\t]/g, (char) => JSON.stringify(char).slice(1, -1)),
    );
    return typeof text === "string" ? text : null;
  } catch {
    return null;
  }
}

/**
 * Format an attribute as a TraceQL field.
 *
 * @param {string} scope "span", "resource", etc.; empty for an unscoped attribute.
 * @param {string} name
 */
export function attributeField(scope, name) {
  const isPlain = name !== "" && !/[\s{}()=~!<>&|^,"]/.test(name);
  return `${scope}.${isPlain ? name : `"${name.replace(/["\\]/g, "\\$&")}"`}`;
}
