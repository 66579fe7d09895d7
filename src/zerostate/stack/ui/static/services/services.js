// @ts-check
// Services view: the service map and its tables.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { Graph } from "./data.js" */
/** @import { GraphNode, ServiceGraph } from "./graph.js" */
import { h, notice, outside } from "../base/dom.js";
import { plural } from "../base/format.js";
import { part, setTitle } from "../base/page.js";
import { rangeParams, rangePicker, readRange } from "../base/timerange.js";
import { doctor } from "../home/commands.js";
import { getGraph } from "./data.js";
import { around, fits, graphOf, nodeId } from "./graph.js";
import { lineStyle, serviceMap } from "./map.js";
import { serviceUrl, withParams } from "./urls.js";
import { stepsOf } from "./steps.js";
import { callsTable, servicesTable } from "./tables.js";

/** Points per sparkline. */
const POINTS = 40;

/** @param {Page} page */
export function show(page) {
  setTitle("Services");
  const range = readRange(page.url.searchParams, Date.now());
  const data = getGraph(stepsOf(range, POINTS), page.signal);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Services"), rangePicker(page, range)),
    part(page, data, (graph) => [drawn(page, range, graph)]),
  );
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {Graph} found
 */
function drawn(page, range, found) {
  if (!found.services.length) {
    return notice(
      "empty",
      "No services in this time range",
      h("p", {}, "Try a wider range. If no spans have arrived yet, run ", h("code", {}, doctor(location.origin)), " to diagnose the problem."),
    );
  }
  const params = page.url.searchParams;
  const whole = graphOf(found);
  const focus = whole.nodes.get(params.get("focus") ?? "") ?? null;
  const graph = focus ? around(whole, focus.id) : whole;
  /** @type {(node: GraphNode) => string} */
  const href = (node) =>
    node.id === focus?.id && node.type === "service" ? serviceUrl({ service: node.name }, range) : withParams(page.url, { focus: node.id, q: "" });
  const map = serviceMap(graph, { range, widthPx: page.view.clientWidth - 42, focus: focus?.id ?? "", href });
  const tables = h("div", { class: "service-tables" });
  const search = h("input", { type: "search", placeholder: "Filter services", "aria-label": "Filter services", autocomplete: "off", value: params.get("q") ?? "" });
  const seek = () => {
    map.seek(search.value);
    tables.replaceChildren(tablesOf(page, range, found, graph, search.value));
  };
  search.addEventListener("keydown", (event) => {
    const first = [...graph.nodes.values()].find(({ name }) => fits(name, search.value));
    if (event.key === "Enter" && search.value.trim() && first) page.navigate(withParams(page.url, { focus: first.id, q: "" }));
  });
  search.addEventListener("input", () => {
    history.replaceState(history.state, "", withParams(new URL(location.href), { q: search.value }));
    seek();
  });
  seek();
  return h(
    "div",
    {},
    h(
      "section",
      { class: "card map-card", "aria-label": "Service map" },
      h("div", { class: "map-head" }, search, focus ? focusHead(page, range, focus) : h("p", { class: "service-hint" }, "Select a service to focus on its callers and dependencies.")),
      map.element,
      legend(graph),
    ),
    h("section", { class: "card", "aria-label": "Tables" }, tables),
  );
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {GraphNode} focus
 */
function focusHead(page, range, focus) {
  return h(
    "p",
    { class: "map-focus" },
    h("strong", {}, outside(focus.name)),
    " with callers and dependencies",
    focus.type === "service" && h("a", { href: serviceUrl({ service: focus.name }, range), "data-nav": true }, "Service details"),
    h("a", { href: withParams(page.url, { focus: "" }), "data-nav": true }, "Show all services"),
  );
}

/** @param {ServiceGraph} graph */
function legend({ edges }) {
  const styles = new Set(edges.map(({ call }) => lineStyle(call)));
  /** @type {[string, string][]} */
  const names = [
    ["plain", "request"],
    ["messaging", "messaging"],
    ["external", "uninstrumented"],
  ];
  const shown = names.filter(([style]) => styles.has(style));
  return h(
    "p",
    { class: "map-legend" },
    ...shown.map(([style, name]) => h("span", { class: `map-key ${style}` }, name)),
    h("span", {}, "Edge labels: request rate · p95 latency"),
  );
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {Graph} found
 * @param {ServiceGraph} graph The subgraph shown on the map.
 * @param {string} sought
 */
function tablesOf(page, range, found, graph, sought) {
  const isCalls = page.url.searchParams.get("table") === "calls";
  const services = found.services.filter(({ service }) => graph.nodes.has(nodeId("service", service)) && fits(service, sought));
  const calls = graph.edges.map(({ call }) => call).filter(({ client, server }) => fits(client, sought) || fits(server, sought));
  /** @type {(table: string, title: string) => Node} */
  const tab = (table, title) => {
    const href = withParams(page.url, { table, q: sought, ...rangeParams(range) });
    return h("a", { href, "data-nav": true, "aria-current": (table === "calls") === isCalls ? "page" : null }, title);
  };
  return h(
    "div",
    {},
    h("nav", { class: "tabs", "aria-label": "Tables" }, tab("", plural(services.length, "service")), tab("calls", plural(calls.length, "connection"))),
    isCalls ? callsTable(calls, range) : servicesTable(services, range, stepsOf(range, POINTS)),
  );
}
