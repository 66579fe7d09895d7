// @ts-check
// The stack samples in the flame graph tab, for one span at a time.

/** @import { Span, Trace } from "./model.js" */
/** @import { TraceContext } from "./trace.js" */
import { displayName, h } from "../base/dom.js";
import { duration } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { readableName } from "../base/readable_names.js";
import { getContents } from "./api.js";
import { fullProfile } from "./profile.js";

/** A longer list is hard to choose from; the timeline has the samples of every span. */
const MAX_CHOICES = 50;

/**
 * @param {TraceContext} traceContext
 * @returns {HTMLElement | null} Null if no span is known to have samples.
 */
export function samplesSection({ page, trace }) {
  const spans = profiledSpans(trace);
  if (!spans.length) return null;
  const load = (/** @type {Span} */ span) =>
    asyncSection(page, getContents(trace, span, page.signal), ({ profile }) =>
      profile
        ? fullProfile(profile)
        : [h("p", { class: "hint" }, "The stack samples of this span could not be read.")],
    );
  const body = h("div", {}, load(spans[0]));
  const choice = h(
    "select",
    { "aria-label": "Sampled span" },
    ...spans.map((span) => h("option", {}, label(span))),
  );
  choice.addEventListener("change", () => body.replaceChildren(load(spans[choice.selectedIndex])));
  return h(
    "section",
    { class: "card stack-samples", "data-testid": "samples" },
    h("header", {}, h("h2", {}, "Stack samples"), trace.spans.length > 1 && choice),
    body,
  );
}

/** @param {Trace} trace */
function profiledSpans({ spans, profiledSpanIds }) {
  return spans
    .filter(({ spanId }) => profiledSpanIds.has(spanId))
    .sort((a, b) => b.durationNs - a.durationNs)
    .slice(0, MAX_CHOICES);
}

/** @param {Span} span */
function label({ service, name, durationNs }) {
  return `${displayName(service)}: ${displayName(readableName(name))} · ${duration(durationNs)}`;
}
