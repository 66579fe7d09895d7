// @ts-check
// Import view: uploads trace files to the store.

/** @import { Imported } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { ApiError, errorMessage } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { plural, shortId } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";

/**
 * Files dropped on another view, held until this view is shown.
 *
 * @type {File[]}
 */
let pendingFiles = [];

/**
 * @param {File[]} files
 * @param {(url: string) => void} navigate
 */
export function importFiles(files, navigate) {
  pendingFiles = files;
  navigate("/import");
}

/** @param {Page} page */
export function show(page) {
  setTitle("Import traces");
  const results = h("ul", { class: "imported", "aria-live": "polite" });
  const input = h("input", { type: "file", multiple: true });
  const open = (/** @type {File[]} */ files) => void openAll(files, results, page);
  input.addEventListener("change", () => open([...(input.files ?? [])]));
  page.view.replaceChildren(
    h("header", { class: "view-head" }, h("h1", {}, "Import traces")),
    h(
      "section",
      { class: "card drop" },
      h("label", {}, "Drop files anywhere on the page, or browse", input),
      h(
        "p",
        { class: "note" },
        "Supported formats: OTLP (JSON or protobuf), Jaeger JSON and Zipkin JSON, optionally gzip- or zstd-compressed, ",
        "up to 64 MiB uncompressed. For larger files, use ",
        h("code", {}, "zerostate trace import FILE"),
        ". Imported traces follow the normal retention policy.",
      ),
    ),
    results,
  );
  const files = pendingFiles;
  pendingFiles = [];
  if (files.length) open(files);
}

/**
 * Import files sequentially. A single file with a single trace opens that trace.
 *
 * @param {File[]} files
 * @param {HTMLElement} results
 * @param {Page} page
 */
async function openAll(files, results, page) {
  for (const file of files) {
    const line = h(
      "li",
      { class: "card", "data-testid": "imported-file" },
      untrustedText(file.name),
      ": importing…",
    );
    results.prepend(line);
    try {
      const result = await send(file, page.signal);
      if (files.length === 1 && result.traceCount === 1 && !result.leftOut.length) {
        page.navigate(`/trace/${result.traceIds[0]}`);
        return;
      }
      line.replaceChildren(...importSummary(file, result));
    } catch (error) {
      if (page.signal.aborted) return;
      const message = error instanceof Error ? error.message : String(error);
      line.replaceChildren(untrustedText(file.name), h("p", { class: "field-error" }, message));
    }
  }
}

/**
 * @param {File} file
 * @param {AbortSignal} signal
 * @returns {Promise<Imported>}
 */
async function send(file, signal) {
  const response = await fetch(withPrefix("/api/zs/import"), {
    method: "POST",
    body: file,
    signal,
  });
  const text = await response.text();
  if (!response.ok) throw new ApiError(response.status, errorMessage(text, response.status));
  return JSON.parse(text);
}

/**
 * @param {File} file
 * @param {Imported} result
 */
function importSummary(file, { format, spanCount, leftOut, traceCount, traceIds }) {
  const links = traceIds.map((id) =>
    h("li", {}, h("a", { href: `/trace/${id}`, "data-nav": true, class: "mono" }, shortId(id))),
  );
  const rest = traceCount - traceIds.length;
  return [
    h(
      "p",
      {},
      untrustedText(file.name),
      ` (${format || "empty"}): ${plural(spanCount, "span")} in ${plural(traceCount, "trace")} imported`,
    ),
    ...leftOut.map(({ count, what, because }) =>
      h("p", { class: "field-error" }, `${plural(count, what)} skipped: ${because}`),
    ),
    h(
      "ul",
      { class: "chips" },
      ...links,
      rest > 0 && h("li", {}, `and ${plural(rest, "more trace")}`),
    ),
  ];
}
