// @ts-check
// Query builder: form fields for the most common conditions.

/** @import { Completions } from "./completion.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Calls, Draft } from "./calls.js" */
/** @import { Condition } from "./conditions.js" */
/** @import { Label } from "./labels.js" */
/** @import { NameCache } from "./names.js" */
/** @import { Suggestion } from "./suggest.js" */
import { h, untrustedText } from "../base/dom.js";
import { escapeName, truncate } from "../base/format.js";
import { quoted } from "../base/queries.js";
import { readableName } from "../base/readable_names.js";
import { writeDraft } from "./calls.js";
import { completion } from "./completion.js";
import {
  CONTAINS,
  ENUM_VALUES,
  INTRINSICS,
  SERVICE,
  fieldOf,
  inputOf,
  isDuration,
  literalOf,
  wordConditions,
} from "./conditions.js";
import { labelsOf } from "./labels.js";
import { NO_NAMES } from "./names.js";
import { filterSuggestions } from "./suggest.js";
import { unquoted } from "./tokens.js";

/** Longer option labels are truncated. */
const MAX_OPTION_CHARS = 80;

/** @type {[string, string][]} */
const COMPARISONS = [
  ["=", "="],
  ["!=", "≠"],
  [">", ">"],
  [">=", "≥"],
  ["<", "<"],
  ["<=", "≤"],
  ["=~", "matches"],
  ["!~", "does not match"],
  ["!= nil", "exists"],
  ["= nil", "does not exist"],
];

/**
 * @param {NameCache} known
 * @param {TimeRange} range
 * @param {(draft: Draft) => void} onChange
 */
export function conditionFields(known, range, onChange) {
  const words = textField({ placeholder: "In any name, attribute or exception" });
  const service = h("select");
  const operation = h("select");
  const status = h("select");
  const [shortest, longest] = ["100ms", "2s"].map((placeholder) => textField({ placeholder }));
  const rows = h("div", { class: "condition-rows" });
  const labelList = h("ul", { class: "condition-labels", "aria-label": "Selected filters" });
  const element = h(
    "fieldset",
    { class: "search-fields" },
    h("legend", { class: "visually-hidden" }, "Span filters"),
    labelList,
    labelled("Words", words, "f-words"),
    labelled("Service", service, "f-service"),
    labelled("Operation", operation, "f-operation"),
    labelled("Status", status, "f-short"),
    labelled("Min span duration", shortest, "f-short"),
    labelled("Max span duration", longest, "f-short"),
    rows,
  );
  fill(status, "Any", ENUM_VALUES.status, "");
  fill(service, "All services", [], "");
  void known.services().then((items) => fill(service, "All services", items, service.value));
  /** Operators for min and max duration; a parsed query may override them. */
  let signs = [">=", "<="];
  /** @type {string[]} */
  let names = [];
  void known.fields().then(({ items }) => (names = items));

  /** @type {Label[]} */
  let labels = [];
  /** @type {Calls | null} */
  let calls = null;
  const applyRemoval = () => {
    changed();
    element.form?.requestSubmit();
  };
  /** @type {(text: string, remove: () => unknown) => HTMLElement} */
  const removable = (text, remove) =>
    labelItem(text, () => {
      remove();
      applyRemoval();
    });
  const showLabels = () =>
    labelList.replaceChildren(
      ...(calls ? [removable(calls.text, () => (calls = null))] : []),
      ...labels.map((label) =>
        removable(
          label.text(service.value),
          () => (labels = labels.filter((each) => each !== label)),
        ),
      ),
    );

  /** @returns {Condition[]} */
  const conditions = () => [
    ...wordConditions(words.value),
    ...equal(SERVICE, service.value),
    ...labels.flatMap((label) => label.conditions),
    ...equal("name", operation.value),
    ...(status.value ? [{ field: "status", operator: "=", value: status.value }] : []),
    ...[shortest, longest].flatMap(({ value }, at) =>
      isDuration(value.trim())
        ? [{ field: "duration", operator: signs[at], value: value.trim() }]
        : [],
    ),
    ...[...rows.children].flatMap((row) => readRow(row, names)),
  ];
  const addRow = (/** @type {Condition | undefined} */ condition = undefined) => {
    const row = conditionRow(condition, known, range, () => {
      row.remove();
      applyRemoval();
    });
    rows.append(row);
  };
  const changed = () => {
    checkDurations(shortest, longest);
    showLabels();
    // Always keep one empty row at the end.
    if (!rows.lastElementChild || readRow(rows.lastElementChild, names).length) addRow();
    onChange({ calls, conditions: conditions() });
  };
  /** The service whose operations are listed. */
  let listed = "";
  const listOperations = async (/** @type {string} */ chosen) => {
    const of = service.value;
    if (of && of === listed) {
      choose(operation, chosen);
      return;
    }
    listed = of;
    fill(operation, of ? "All operations" : "Select a service first", [], chosen);
    operation.disabled = !of && !chosen;
    const { items, isTruncated } = of ? await known.operations(of) : NO_NAMES;
    if (!items.length || service.value !== of) return;
    fill(operation, "All operations", items, operation.value);
    if (isTruncated)
      operation.append(h("option", { disabled: true }, "Rare operations may be missing"));
  };

  fill(operation, "Select a service first", [], "");
  operation.disabled = true;
  addRow();
  // Runs before the event bubbles to the fieldset.
  service.addEventListener("input", () => void listOperations(""));
  element.addEventListener("input", changed);
  return {
    element,
    /** @param {Draft} draft */
    show(draft) {
      // Most keystrokes leave the conditions unchanged.
      if (writeDraft(draft) === writeDraft({ calls, conditions: conditions() })) return;
      const all = draft.conditions;
      calls = draft.calls;
      words.value = all
        .filter(({ operator }) => operator === CONTAINS)
        .map(typedText)
        .map((word) => (/\s/.test(word) ? `"${word}"` : word))
        .join(" ");
      const { labels: found, rest } = labelsOf(all.filter(({ operator }) => operator !== CONTAINS));
      labels = found;
      /** @type {(field: string, signs: string[], accepts: (text: string) => boolean) => Condition | null} */
      const take = (field, operators, accepts) => {
        const at = rest.findIndex(
          (item) =>
            item.field === field && operators.includes(item.operator) && accepts(typedText(item)),
        );
        return at < 0 ? null : rest.splice(at, 1)[0];
      };
      const texts = [SERVICE, "name"].map((field) => take(field, ["="], Boolean));
      const [of, name] = texts.map((item) => (item ? typedText(item) : ""));
      const ends = [
        take("duration", [">=", ">"], isDuration),
        take("duration", ["<=", "<"], isDuration),
      ];
      signs = [ends[0]?.operator ?? ">=", ends[1]?.operator ?? "<="];
      [shortest.value, longest.value] = ends.map((item) => item?.value ?? "");
      checkDurations(shortest, longest);
      status.value = take("status", ["="], Boolean)?.value ?? "";
      choose(service, of);
      showLabels();
      void listOperations(name);
      rows.replaceChildren();
      for (const item of rest) addRow(item);
      addRow();
    },
  };
}

/**
 * @param {string} text
 * @param {() => void} remove
 */
function labelItem(text, remove) {
  const shown = truncate(text, MAX_OPTION_CHARS);
  return h(
    "li",
    {},
    h("span", { title: text }, untrustedText(shown)),
    h("button", { type: "button", "aria-label": `Remove filter ${shown}`, onclick: remove }, "×"),
  );
}

/**
 * @param {string} field
 * @param {string} text
 * @returns {Condition[]}
 */
function equal(field, text) {
  return text ? [{ field, operator: "=", value: quoted(text) }] : [];
}

/** @param {Condition} condition */
function typedText({ value }) {
  return /^["`]/.test(value) ? (unquoted(value) ?? "") : value;
}

/** @param {HTMLInputElement[]} controls */
function checkDurations(...controls) {
  for (const control of controls) {
    const text = control.value.trim();
    const isWrong = text !== "" && !isDuration(text);
    control.setCustomValidity(isWrong ? "Enter a duration such as 200us, 1.5ms or 2s." : "");
    control.setAttribute("aria-invalid", String(isWrong));
  }
}

/**
 * Render an attribute filter row, empty if `condition` is undefined.
 *
 * @param {Condition | undefined} condition
 * @param {NameCache} known
 * @param {TimeRange} range
 * @param {() => void} remove
 */
function conditionRow(condition, known, range, remove) {
  const isNil = condition?.value === "nil";
  const sign = isNil ? `${condition?.operator} nil` : (condition?.operator ?? "=");
  const name = textField({
    name: "field",
    placeholder: "http.route",
    value: condition?.field ?? "",
    "aria-label": "Attribute",
  });
  const operator = h(
    "select",
    { name: "operator", "aria-label": "Operator" },
    ...COMPARISONS.map(([value, label]) => h("option", { value, selected: value === sign }, label)),
  );
  const value = textField({
    name: "value",
    placeholder: "value",
    value: condition && !isNil ? inputOf(condition) : "",
    "aria-label": "Value",
  });
  const button = h(
    "button",
    { type: "button", class: "remove", "aria-label": "Remove filter", onclick: remove },
    "×",
  );
  const showValue = () => (value.hidden = operator.value.endsWith("nil"));
  operator.addEventListener("input", showValue);
  showValue();

  /** @type {(items: Suggestion[], text: string, isTruncated: boolean) => Completions} */
  const whole = (items, text, isTruncated) => ({
    items: filterSuggestions(items, text),
    isTruncated,
    from: 0,
    to: text.length,
  });
  const names = completion(name, async (text) => {
    const { items: fields, isTruncated } = await known.fields();
    return whole(
      [
        ...INTRINSICS.map(([field, hint]) => ({ text: field, hint })),
        ...fields.map((field) => ({ text: field })),
      ],
      text,
      isTruncated,
    );
  });
  const values = completion(value, async (text) => {
    const field = fieldOf(name.value, (await known.fields()).items);
    const { items, isTruncated } = field ? await known.values(field, "", range) : NO_NAMES;
    return whole(
      items.map((item) => ({ text: inputOf({ field, operator: "=", value: item }) })),
      text,
      isTruncated,
    );
  });
  return h(
    "div",
    { class: "condition-row" },
    h("span", { class: "field-name" }, name, names),
    operator,
    h("span", { class: "field-value" }, value, values),
    button,
  );
}

/**
 * @param {Element} row
 * @param {string[]} names
 * @returns {Condition[]} One condition, or none if the row is incomplete.
 */
function readRow(row, names) {
  const [name, operator, value] = ["field", "operator", "value"].map(
    (item) =>
      /** @type {HTMLInputElement | HTMLSelectElement} */ (row.querySelector(`[name=${item}]`))
        .value,
  );
  const field = fieldOf(name, names);
  const [sign, nil] = operator.split(" ");
  if (!field || (!nil && !value.trim())) return [];
  return [{ field, operator: sign, value: nil ?? literalOf(field, sign, value) }];
}

/** @param {Record<string, string>} props */
function textField(props) {
  return h("input", { autocomplete: "off", spellcheck: "false", autocapitalize: "off", ...props });
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 * @param {string} className
 */
function labelled(label, control, className) {
  control.id = `search-${label.toLowerCase().replace(" ", "-")}`;
  return h("div", { class: `field ${className}` }, h("label", { for: control.id }, label), control);
}

/**
 * @param {HTMLSelectElement} control
 * @param {string} value Added as an option if missing.
 */
function choose(control, value) {
  control.value = value;
  if (control.value !== value)
    control.append(
      h(
        "option",
        { value, selected: true },
        truncate(escapeName(readableName(value)), MAX_OPTION_CHARS),
      ),
    );
}

/**
 * @param {HTMLSelectElement} control
 * @param {string} all Label of the empty option.
 * @param {string[]} names
 * @param {string} chosen Kept even when it is not among `names`.
 */
function fill(control, all, names, chosen) {
  const listed = new Set(["", ...names.filter(Boolean), chosen]);
  const label = (/** @type {string} */ name) =>
    name ? truncate(escapeName(readableName(name)), MAX_OPTION_CHARS) : all;
  control.replaceChildren(
    ...[...listed].map((value) => h("option", { value, selected: value === chosen }, label(value))),
  );
}
