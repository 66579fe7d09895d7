// @ts-check
// Search form: query builder, TraceQL editor and time range.

/** @import { Page } from "../base/page.js" */
/** @import { Search } from "./url_state.js" */
/** @import { Completions } from "./completion.js" */
/** @import { NameCache } from "./names.js" */
import { h, untrustedText } from "../base/dom.js";
import { withPrefix } from "../base/prefix.js";
import { rangePicker } from "../base/timerange.js";
import { searchUrl } from "./url_state.js";
import { readDraft, writeDraft } from "./calls.js";
import { wordsToTraceql } from "./conditions.js";
import { queryEditor } from "./editor.js";
import { conditionFields } from "./fields.js";
import { NO_NAMES } from "./names.js";
import { recentSearches } from "./recent.js";
import { contextAt, suggestions } from "./suggest.js";
import { isMetrics } from "./tokens.js";

/** Whether the last search was submitted from the editor, which then regains focus. */
let isEditing = false;

/**
 * @param {Page} page
 * @param {Search} search
 * @param {NameCache} known
 */
export function searchForm(page, search, known) {
  const editor = queryEditor({
    complete: (text, caret) => complete(text, caret, search, known),
    onInput: (query) => {
      showConditions(query);
      changed();
    },
    onSubmit: () => submit(),
  });
  const fields = conditionFields(known, search.range, (draft) => {
    editor.set(writeDraft(draft));
    changed();
  });
  const unsupportedHint = h(
    "p",
    { class: "builder-unsupported", role: "status", hidden: true },
    "This query cannot be shown in the query builder. ",
    h("button", { type: "button", class: "link", onclick: () => replace("{ }") }, "Reset query"),
  );
  const draftUrl = (/** @type {Partial<Search>} */ more = {}) =>
    searchUrl({ ...search, query: editor.query, ...more });
  const tabs = [
    ["traces", "Traces"],
    ["spans", "Spans"],
  ].map(([show, label]) => ({
    show: /** @type {Search["show"]} */ (show),
    link: h(
      "a",
      { "data-nav": true, "aria-current": search.show === show ? "true" : false },
      label,
    ),
  }));
  const tabList = h(
    "nav",
    { class: "tabs", "aria-label": "Results" },
    ...tabs.map(({ link }) => link),
  );
  const changed = () => {
    for (const { show, link } of tabs) link.href = withPrefix(draftUrl({ show, sort: "" }));
    tabList.hidden = isMetrics(wordsToTraceql(editor.query));
  };
  /** @param {string} query */
  const showConditions = (query) => {
    const draft = readDraft(wordsToTraceql(query));
    unsupportedHint.hidden = draft !== null;
    fields.element.disabled = draft === null;
    // The query may be half-typed, so the builder is disabled but keeps its values.
    if (draft) fields.show(draft);
  };
  const replace = (/** @type {string} */ query) => {
    editor.set(query);
    showConditions(query);
    changed();
  };
  const submit = (url = draftUrl()) => {
    if (!element.reportValidity()) return;
    isEditing = document.activeElement?.id === "traceql";
    page.navigate(url);
  };
  // Changing the time range preserves unsubmitted edits.
  const draftPage = {
    ...page,
    get url() {
      return new URL(withPrefix(draftUrl()), location.href);
    },
    navigate: submit,
  };
  const element = h(
    "form",
    { class: "search-form", "aria-label": "Search" },
    fields.element,
    h("div", { class: "editor-part" }, unsupportedHint, editor.element),
    h(
      "div",
      { class: "search-actions" },
      tabList,
      rangePicker(draftPage, search.range),
      recent(search, page.signal),
      h("button", { type: "submit", class: "primary" }, "Search"),
    ),
  );
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  replace(search.query);
  return {
    element,
    fail: editor.fail,
    restoreFocus() {
      if (isEditing) editor.focus();
      isEditing = false;
    },
  };
}

/**
 * @param {string} text
 * @param {number} caret
 * @param {Search} search
 * @param {NameCache} known
 * @returns {Promise<Completions>}
 */
async function complete(text, caret, search, known) {
  const place = contextAt(text, caret);
  const fields = place.expected === "field" ? await known.fields() : NO_NAMES;
  // Suggest only values of spans that match the preceding conditions.
  const before = text.slice(0, place.from);
  const values =
    place.expected === "value" && place.field
      ? await known.values(place.field, before, search.range)
      : NO_NAMES;
  const isTruncated = fields.isTruncated || values.isTruncated;
  return {
    items: suggestions(place, { fields: fields.items, values: values.items }),
    isTruncated,
    from: place.from,
    to: place.to,
  };
}

/**
 * @param {Search} search
 * @param {AbortSignal} signal
 */
function recent(search, signal) {
  const queries = recentSearches().filter((query) => query !== search.query);
  if (!queries.length) return "";
  const details = h(
    "details",
    { class: "recent" },
    h("summary", {}, "Query history"),
    h(
      "ul",
      {},
      ...queries.map((query) =>
        h(
          "li",
          {},
          h(
            "a",
            { class: "mono", href: searchUrl({ ...search, query, sort: "" }), "data-nav": true },
            untrustedText(query),
          ),
        ),
      ),
    ),
  );
  for (const type of ["pointerdown", "focusin"]) {
    const close = (/** @type {Event} */ { target }) => {
      if (!details.contains(/** @type {Node} */ (target))) details.open = false;
    };
    document.addEventListener(type, close, { signal });
  }
  details.addEventListener("keydown", ({ key }) => {
    if (key === "Escape") details.open = false;
  });
  return details;
}
