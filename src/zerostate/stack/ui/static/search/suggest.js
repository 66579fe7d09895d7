// @ts-check
// Context-aware TraceQL suggestions. Pure; the caller supplies stored names and values.

/** @import { Token } from "./tokens.js" */
import { quoted } from "../base/queries.js";
import { ENUM_VALUES, INTRINSICS } from "./conditions.js";
import { isMetricsFunction, significantTokens, tokens, unquoted } from "./tokens.js";

/**
 * @typedef {object} CompletionContext The completion context at the caret.
 * @property {"field" | "operator" | "value" | "logic" | "stage" | "ranking" | "spans" | "after" | "none"} expected
 * @property {string} written The prefix typed so far.
 * @property {number} from Start of the text to replace.
 * @property {number} to End of the text to replace.
 * @property {string} field The field being compared when `expected` is "value"; otherwise empty.
 *
 * @typedef {object} Suggestion
 * @property {string} text Replacement text.
 * @property {string} [label] Display text; defaults to `text`.
 * @property {string} [hint]
 * @property {number} [back] Caret offset from the end of the inserted text.
 */

export const MAX_SUGGESTIONS = 50;

/** @type {[string, string][]} */
const COMPARISONS = [
  ["=", "equals"],
  ["!=", "does not equal"],
  [">", "greater than"],
  [">=", "greater than or equal"],
  ["<", "less than"],
  ["<=", "less than or equal"],
  ["=~", "matches regex (fully anchored)"],
  ["!~", "does not match regex"],
];

/** @type {[string, string][]} */
const LOGIC = [
  ["&&", "and"],
  ["||", "or"],
  ["}", ""],
];

/** @type {[string, string][]} "…" marks the caret position. */
const STAGES = [
  ["rate()", "spans per second"],
  ["count_over_time()", "span count over time"],
  ["quantile_over_time(duration, .5, .95, .99)", "percentiles over time"],
  ["histogram_over_time(duration)", "duration histogram over time"],
  ["avg_over_time(…)", "average over time"],
  ["max_over_time(…)", "maximum over time"],
  ["min_over_time(…)", "minimum over time"],
  ["sum_over_time(…)", "sum over time"],
  ["compare({ … })", "attributes that distinguish the selected spans"],
  ["count() > …", "filter traces by matching span count"],
  ["avg(duration) > …", "filter traces by average span duration"],
  ["max(duration) > …", ""],
  ["min(duration) > …", ""],
  ["sum(…) > …", ""],
  ["by(…)", "group spans by a field"],
  ["select(…)", "include a field in the results"],
  ["coalesce()", "merge the groups of by()"],
];

/** @type {[string, string][]} The stages that may follow a metrics function. */
const RANKINGS = [
  ["topk(…)", "the highest series at each step"],
  ["bottomk(…)", "the lowest series at each step"],
];

/** @type {[string, string][]} */
const RELATIONS = [
  ["|", "pipe to an aggregate or metrics function"],
  [">> { … }", "descendants"],
  ["> { … }", "direct children"],
  ["<< { … }", "ancestors"],
  ["&& { … }", "traces that match both spansets"],
  ["->> { … }", "linked spans"],
];

/** Functions whose arguments are fields. */
const OF_FIELDS = /^(by|select|avg|min|max|sum|\w+_over_time)$/;

/** The partial attribute name or keyword before the caret. */
const WRITTEN = /[^\s{}()=~!<>&|^,"`]*$/;

/**
 * @param {string} query
 * @param {number} caret
 * @returns {CompletionContext}
 */
export function contextAt(query, caret) {
  const before = significantTokens(query.slice(0, caret));
  const last = before.at(-1);
  const isOpen = last?.kind === "string" && unquoted(last.text) === null;
  const from = isOpen ? last.start : caret - (WRITTEN.exec(query.slice(0, caret))?.[0].length ?? 0);
  // Also replace the rest of the token after the caret.
  const here =
    from < caret
      ? tokens(query).find(({ start, text }) => start <= from && start + text.length > from)
      : null;
  const continues =
    here &&
    /^(attribute|word|string)$/.test(here.kind) &&
    (unquoted(here.text) !== null) === isOpen;
  const to = continues ? Math.max(caret, here.start + here.text.length) : caret;
  const { expected, field } = expectedAfter(before.filter(({ start }) => start < from));
  // Directly after a word, the word may still be incomplete.
  const isEarly =
    from === caret &&
    /\S$/.test(query.slice(0, caret)) &&
    ["operator", "logic", "after"].includes(expected);
  return {
    expected: isEarly ? "none" : expected,
    field,
    from,
    to,
    written: query.slice(from, caret),
  };
}

/**
 * @param {Token[]} before
 * @returns {{expected: CompletionContext["expected"], field: string}}
 */
function expectedAfter(before) {
  /** @type {string[]} Stack of open brackets: "{", "(", or a function name. */
  const open = [];
  for (const [at, { text }] of before.entries()) {
    if (text === "{") open.push("{");
    else if (text === "(") open.push(before[at - 1]?.kind === "word" ? before[at - 1].text : "(");
    else if (text === "}" || text === ")") open.pop();
  }
  const last = before.at(-1);
  const none = (/** @type {CompletionContext["expected"]} */ expected) => ({ expected, field: "" });
  if (!last) return none("spans");
  if (!open.includes("{")) {
    const around = open.at(-1) ?? "";
    if (OF_FIELDS.test(around))
      return none(last.text === "(" || last.text === "," ? "field" : "none");
    if (around === "topk" || around === "bottomk") return none("none");
    const isSeries =
      before.findLastIndex(isMetricsFunction) > before.findLastIndex(({ text }) => text === "}");
    if (last.text === "|") return none(isSeries ? "ranking" : "stage");
    return none(last.text === "}" || last.text === ")" ? "after" : "spans");
  }
  if (["=", "!=", "<", "<=", ">", ">=", "=~", "!~"].includes(last.text)) {
    const field = before.at(-2);
    return {
      expected: "value",
      field: field?.kind === "attribute" || field?.kind === "word" ? field.text : "",
    };
  }
  if (last.kind === "operator") return none(last.text === ")" ? "logic" : "field");
  const isValue = before.at(-2)?.kind === "operator" && /[=~<>]$/.test(before.at(-2)?.text ?? "");
  return none(
    last.kind === "attribute" || (last.kind === "word" && !isValue) ? "operator" : "logic",
  );
}

/**
 * @param {CompletionContext} place
 * @param {{fields: string[], values: string[]}} stored Stored attribute names and TraceQL literals.
 * @returns {Suggestion[]}
 */
export function suggestions(place, { fields, values }) {
  const listed = (/** @type {[string, string][]} */ pairs) =>
    pairs.map(([text, hint]) => ({ text, hint }));
  /** @type {Record<CompletionContext["expected"], () => Suggestion[]>} */
  const all = {
    field: () => [...listed(INTRINSICS), ...fields.map((text) => ({ text }))],
    operator: () => listed(COMPARISONS),
    value: () => values.map((text) => ({ text })),
    logic: () => listed(LOGIC),
    stage: () => listed(STAGES),
    ranking: () => listed(RANKINGS),
    spans: () => [{ text: "{ … }", hint: "span selector" }],
    after: () => listed(RELATIONS),
    none: () => [],
  };
  return filterSuggestions(all[place.expected](), place.written).map(({ text, hint }) => {
    const gap = text.indexOf("…");
    // Append a space so that the next token can be suggested immediately.
    return gap < 0
      ? { text: place.expected === "value" || text === "}" ? text : `${text} `, label: text, hint }
      : { text: text.replace("…", ""), label: text, hint, back: text.length - 1 - gap };
  });
}

/**
 * @param {Suggestion[]} all
 * @param {string} written
 * @returns {Suggestion[]} Suggestions that contain `written`, prefix matches first.
 */
export function filterSuggestions(all, written) {
  const expected = bare(written);
  /** @type {Suggestion[][]} */
  const ranks = [[], [], []];
  for (const suggestion of all) {
    const text = bare(suggestion.text);
    const at = text.indexOf(expected);
    // Rank a match after a scope separator just below a prefix match.
    if (at >= 0 && text !== expected)
      ranks[at === 0 ? 0 : /[.:]/.test(text[at - 1]) ? 1 : 2].push(suggestion);
  }
  return ranks.flat().slice(0, MAX_SUGGESTIONS);
}

/** @param {string} text */
function bare(text) {
  return text.replace(/^["`]|["`]$/g, "").toLowerCase();
}

/**
 * @param {string} field
 * @param {{type: string, value: string}[]} tagValues Tag values from the Tempo API.
 * @returns {string[]} TraceQL literals.
 */
export function literals(field, tagValues) {
  if (ENUM_VALUES[field]) return ENUM_VALUES[field];
  return tagValues.map(({ type, value }) => (type === "string" ? quoted(value) : value));
}
