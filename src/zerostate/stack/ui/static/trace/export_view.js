// @ts-check
// Export tab: trace downloads and a JSON preview.

/** @import { TraceContext } from "./trace.js" */
import { getJson } from "../base/api.js";
import { copyButton, h, notice } from "../base/dom.js";
import { plural } from "../base/format.js";
import { asyncSection } from "../base/page.js";

/** Larger traces get no preview, because laying out the text takes seconds. */
const MAX_SPANS_AS_TEXT = 500;

/** @param {TraceContext} traceContext */
export function draw({ page, trace }) {
  const { traceId } = trace;
  const { length: unfinished } = trace.unfinished;
  if (unfinished === trace.spans.length)
    return {
      nodes: [
        notice("empty", "Nothing to export", h("p", {}, "Exports contain only finished spans.")),
      ],
    };
  const forms = [
    [
      `/api/v3/traces/${traceId}`,
      `trace-${traceId}.otlp.json`,
      "OTLP JSON",
      "for the OpenTelemetry Collector and other OTLP tools",
    ],
    [
      `/api/traces/${traceId}`,
      `trace-${traceId}.jaeger.json`,
      "Jaeger JSON",
      "for the Jaeger UI (Upload) and compatible tools",
    ],
  ];
  const links = forms.map(([href, download, name, use]) =>
    h(
      "li",
      {},
      h("a", { href, download }, `Download ${name}`),
      " ",
      h("span", { class: "aside" }, use),
    ),
  );
  const again = h(
    "p",
    { class: "note" },
    "Both formats can be loaded on the ",
    h("a", { href: "/import", "data-nav": true }, "import page"),
    " or with ",
    h("code", {}, "zerostate trace import FILE"),
    ".",
  );
  const omitted =
    unfinished > 0 &&
    h("p", { class: "note" }, `Exports omit ${plural(unfinished, "unfinished span")}.`);
  const files = h(
    "section",
    { class: "card" },
    h("h2", {}, "Export"),
    h("ul", { class: "files" }, ...links),
    again,
    omitted,
  );
  if (trace.spans.length > MAX_SPANS_AS_TEXT) {
    const text = `This trace is too large to preview (${plural(trace.spans.length, "span")}).`;
    return { nodes: [files, h("p", { class: "note" }, text)] };
  }
  const body = asyncSection(
    page,
    getJson(forms[0][0], page.signal),
    (response) => {
      const text = JSON.stringify(response.result, null, 2);
      return [h("h2", {}, "OTLP JSON ", copyButton(text, "JSON")), h("pre", { tabindex: 0 }, text)];
    },
    "card json",
  );
  return { nodes: [files, body] };
}
