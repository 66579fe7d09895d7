// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { baselineCandidates, defaultBaseline, differencesOf } from "./static/trace/differences.js";
import { sorted, spanStats } from "./static/trace/span_stats.js";
import {
  filterParams,
  filterSpans,
  findByName,
  inTreeOrder,
  readFilter,
  withAncestors,
} from "./static/trace/filters.js";
import { taskSteps } from "./static/trace/folds.js";
import { buildTrace, rawStartNs, rowsOf, titleSpan } from "./static/trace/model.js";
import { framesOf, operationsOf } from "./static/trace/operations.js";
import { readPath } from "./static/trace/critical_path.js";
import { busyNs } from "./static/trace/periods.js";
import {
  FULL_VIEWPORT,
  byKey,
  clampViewport,
  formatViewport,
  moved,
  parseViewport,
  scaled,
  tickLabel,
} from "./static/trace/zoom.js";

const START = 1_700_000_000_000_000_000n;

/** Pad a short test ID to 16 digits. */
const full = (id) => id.padStart(16, "0");
const short = (id) => id.replace(/^0+(?=.)/, "");

function span(id, parent = "", from = 0, to = 10, more = {}) {
  return {
    id: full(id),
    parent: parent && full(parent),
    from,
    to,
    name: `name-${id}`,
    service: "svc",
    status: 0,
    ...more,
  };
}

function outline(spans, more = {}) {
  const services = [...new Set(spans.map((item) => item.service))];
  const names = [...new Set(spans.map((item) => item.name))];
  const ids = spans.map((item) => item.id);
  // Duplicate IDs resolve to the first span.
  const places = new Map(ids.map((id, place) => [id, place]).reverse());
  return {
    traceId: "ab",
    startTimeUnixNano: String(START),
    services,
    names,
    spanIds: ids.join(""),
    parent: spans.map(({ parent }) => (parent ? (places.get(parent) ?? parent) : -1)),
    service: spans.map((item) => services.indexOf(item.service)),
    name: spans.map((item) => names.indexOf(item.name)),
    kind: spans.map(() => 2),
    status: spans.map((item) => item.status),
    start: spans.map((item) => item.from),
    duration: spans.map((item) => Math.max(0, item.to - item.from)),
    storedIds: {},
    clockOffset: {},
    clocks: [],
    selfNs: Object.fromEntries(spans.map(({ selfNs }, place) => [place, selfNs])),
    ...more,
  };
}

const trace = (...spans) => buildTrace(outline(spans));
const at = (built, id) => built.bySpanId.get(full(id));

function drawn(built, collapsed = [], kept = null) {
  return rowsOf(built.roots, new Set(collapsed), kept).map(({ node }) => {
    return (
      "  ".repeat(node.depth) + (node.type === "missing" ? "missing " : "") + short(node.spanId)
    );
  });
}

test("children are nested under their parent in start order", () => {
  const built = trace(
    span("c", "a", 5),
    span("b", "a", 1, 4),
    span("a", "", 0, 20),
    span("d", "b", 2, 3),
  );
  assert.deepEqual(drawn(built), ["a", "  b", "    d", "  c"]);
  assert.equal(built.depth, 3);
  assert.equal(built.durationNs, 20);
  assert.equal(built.orphanCount, 0);
});

test("orphans are grouped under one placeholder per missing parent", () => {
  const built = trace(span("a"), span("b", "7", 2, 5), span("c", "7", 3, 9), span("d", "8", 6, 7));
  assert.deepEqual(drawn(built), ["a", "missing 7", "  b", "  c", "missing 8", "  d"]);
  assert.equal(built.orphanCount, 3);
  const stand = built.roots[1];
  assert.equal(stand.offsetNs, 2);
  assert.equal(stand.durationNs, 7);
});

test("a collapsed node hides its descendants", () => {
  const built = trace(
    span("a", "", 0, 9),
    span("b", "a", 1, 3),
    span("c", "b", 2, 3),
    span("d", "a", 4, 5),
  );
  assert.deepEqual(drawn(built, [at(built, "b").key]), ["a", "  b", "  d"]);
});

test("parent cycles are broken and every span appears once", () => {
  const built = trace(span("a", "c", 0), span("b", "a", 1), span("c", "b", 2), span("5", "5", 3));
  assert.equal(drawn(built).length, 4);
  assert.deepEqual(drawn(trace(span("a", "a"))), ["a"]);
});

test("spans with duplicate IDs are all shown", () => {
  const built = trace(span("a", "", 0, 9), span("a", "", 1, 2), span("b", "a", 3, 4));
  assert.deepEqual(drawn(built), ["a", "  b", "a"]);
});

test("a trace of 20,000 levels is built without recursion", () => {
  const count = 20_000;
  const ids = Array.from({ length: count }, (_, i) => (i + 1).toString(16));
  const built = trace(...ids.map((id, i) => span(id, ids[i - 1] ?? "", i, 30_000, { name: "n" })));
  assert.equal(built.depth, count);
  assert.equal(operationsOf(built).children.size, 1);
});

test("a child that starts before its parent stays nested", () => {
  const built = trace(span("c", "a", 0, 4), span("a", "", 1, 3));
  assert.deepEqual(drawn(built), ["a", "  c"]);
  assert.equal(titleSpan(built).spanId, full("a"));
});

test("clock skew is adjusted unless raw timestamps are requested", () => {
  const sent = outline([span("b", "a", 0, 50), span("a", "", 40, 140)], { clockOffset: { 0: 65 } });
  const corrected = buildTrace(sent);
  const [a, b] = ["a", "b"].map((id) => at(corrected, id));
  assert.deepEqual([a.offsetNs, b.offsetNs, corrected.startNs], [0, 25, START + 40n]);
  assert.equal(rawStartNs(corrected, b), START);
  const asSent = buildTrace(sent, { isUnadjusted: true });
  assert.deepEqual(
    [at(asSent, "a").offsetNs, at(asSent, "b").offsetNs, asSent.startNs],
    [40, 0, START],
  );
  assert.equal(rawStartNs(asSent, at(asSent, "b")), START);
});

test("a span that ends before it starts has zero duration", () => {
  assert.equal(trace(span("a", "", 1, 0)).durationNs, 0);
});

test("filters keep matching spans and their ancestors", () => {
  const built = trace(
    span("a", "", 0, 99, { service: "web" }),
    span("b", "a", 1, 9, { service: "db", status: 2 }),
    span("c", "a", 20, 30, { service: "db" }),
    span("d", "c", 21, 22, { service: "mail" }),
  );
  const path = new Map([[at(built, "d"), []]]);
  const left = (query) =>
    drawn(
      built,
      [],
      withAncestors(filterSpans(built, readFilter(new URLSearchParams(query)), path)),
    );
  assert.deepEqual(left("service=db"), ["a", "  b", "  c"]);
  assert.deepEqual(left("service=db&only=errors"), ["a", "  b"]);
  assert.deepEqual(left("only=critical-path"), ["a", "  c", "    d"]);
  assert.deepEqual(left("service=gone"), []);
  assert.equal(filterSpans(built, readFilter(new URLSearchParams()), path), null);
  const query = "service=db&service=mail&only=errors&only=critical-path";
  assert.equal(
    new URLSearchParams(filterParams(readFilter(new URLSearchParams(query)))).toString(),
    query,
  );
});

test("findByName matches span and service names in tree order", () => {
  const built = trace(
    span("a", "", 0, 99),
    span("b", "a", 5, 9, { name: "GET Stock" }),
    span("c", "a", 1, 2, { service: "stock" }),
  );
  const result = findByName(built, "STOCK");
  assert.deepEqual(
    inTreeOrder(built, result).map((item) => short(item.spanId)),
    ["c", "b"],
  );
  assert.deepEqual(inTreeOrder(built, findByName(built, "nothing")), []);
});

test("readPath groups segments by span and skips unknown spans", () => {
  const built = trace(
    span("a", "", 0, 100),
    span("b", "a", 10, 40, { name: "q" }),
    span("c", "a", 50, 90, { name: "q" }),
  );
  const columns = {
    startTimeUnixNano: String(START),
    spanIds: ["a", "b", "c", "f"].map(full).join(""),
    span: [0, 1, 0, 2, 0, 3],
    start: [0, 10, 40, 50, 90, 99],
    duration: [10, 30, 10, 40, 10, 1],
  };
  const path = readPath(built, columns);
  assert.deepEqual(path.get(at(built, "b")), [{ fromNs: 10, toNs: 40 }]);
  assert.deepEqual(
    [...path.values()].map(({ length }) => length),
    [3, 1, 1],
  );
});

test("operationsOf merges spans with the same call path", () => {
  const built = trace(
    span("a", "", 0, 100, { name: "page", selfNs: 20 }),
    span("b", "a", 0, 30, { name: "q" }),
    span("c", "a", 30, 80, { name: "q", status: 2, selfNs: 40 }),
    span("d", "c", 40, 50, { name: "q" }),
    span("e", "9", 0, 5, { name: "late" }),
  );
  const whole = operationsOf(built);
  const [page, late] = whole.children.values();
  const [queries] = page.children.values();
  assert.deepEqual([whole.totalNs, page.totalNs, late.totalNs, queries.totalNs], [105, 100, 5, 80]);
  assert.deepEqual([queries.spanCount, queries.errorCount, queries.selfNs], [2, 1, 70]);
  assert.equal(queries.longest, at(built, "c"));
  const frames = framesOf(page, { minShare: 0.2, maxLevels: 9 });
  assert.deepEqual(
    frames.map(({ operation, from, to }) => [operation.name, from, to]),
    [
      ["", 0, 1],
      ["page", 0, 1],
      ["q", 0, 0.8],
    ],
  );
});

test("differencesOf classifies added, removed, slower and faster operations", () => {
  const withChildren = (...more) =>
    operationsOf(trace(span("a", "", 0, 100, { name: "page" }), ...more));
  const current = withChildren(
    span("b", "a", 0, 50, { name: "q" }),
    span("c", "a", 50, 60, { name: "new" }),
    span("e", "a", 60, 90, { name: "same" }),
  );
  const baseline = withChildren(
    span("b", "a", 0, 10, { name: "q" }),
    span("d", "a", 10, 30, { name: "old" }),
    span("e", "a", 30, 61, { name: "same" }),
  );
  const result = differencesOf(current, baseline).map((each) => [
    each.name,
    each.depth,
    each.change,
    each.deltaNs,
  ]);
  assert.deepEqual(result, [
    ["page", 0, "alike", 0],
    ["q", 1, "slower", 40],
    ["old", 1, "gone", -20],
    ["new", 1, "new", 10],
    ["same", 1, "alike", -1],
  ]);
});

test("differencesOf ignores a change that is negligible for the trace", () => {
  const withCall = (to) => operationsOf(trace(span("a", "", 0, 10_000), span("b", "a", 0, to)));
  const changeOf = (to) => differencesOf(withCall(to), withCall(10))[1].change;
  assert.deepEqual([changeOf(20), changeOf(200)], ["alike", "slower"]);
});

test("folded calls count neither the gap between them nor their overlap", () => {
  const calls = [span("b", "a", 0, 2), span("c", "a", 1, 3), span("d", "a", 400, 401)];
  assert.equal(busyNs(trace(span("a", "", 0, 402), ...calls).roots[0].children), 4);
});

test("differencesOf uses span durations when children overlap", () => {
  const current = operationsOf(
    trace(span("a", "", 0, 100), span("b", "a", 0, 90), span("c", "a", 0, 90)),
  );
  const [root] = differencesOf(current, operationsOf(trace(span("a", "", 0, 100))));
  assert.deepEqual([root.current.durationNs, root.deltaNs, root.change], [100, 0, "alike"]);
});

test("baselineCandidates returns traces with the same root, shortest first", () => {
  const summary = (traceId, ns, rootOperationName = "page") => {
    return {
      traceId,
      rootServiceName: "web",
      rootOperationName,
      minStartTimeUnixNano: "0",
      maxEndTimeUnixNano: String(ns),
    };
  };
  const all = [summary("a", 5), summary("b", 9), summary("c", 7), summary("d", 1, "other")];
  assert.deepEqual(
    baselineCandidates(all, { traceId: "a", service: "web", name: "page" }).map(
      (each) => each.traceId,
    ),
    ["c", "b"],
  );
});

test("defaultBaseline prefers the median trace with the same services and no errors", () => {
  const summary = (traceId, names, errorSpanCount = 0) => ({
    traceId,
    errorSpanCount,
    services: [...names].map((name) => ({ name })),
  });
  const all = [
    summary("a", "w"),
    summary("b", "wo", 1),
    summary("c", "wo"),
    summary("d", "wo"),
    summary("e", "w"),
  ];
  const chosen = (names, among = all) =>
    defaultBaseline(among, new Map([...names].map((name) => [name, 1])))?.traceId;
  assert.deepEqual(
    [chosen("ow"), chosen("w"), chosen("x"), chosen("ow", all.slice(0, 2)), chosen("w", [])],
    ["d", "e", "c", "b", undefined],
  );
});

test("spanStats aggregates each group", () => {
  const built = trace(
    span("a", "", 0, 40, { status: 2 }),
    span("b", "", 0, 10),
    span("c", "", 0, 20, { service: "db" }),
    span("d", "", 0, 30),
  );
  const [svc, db] = spanStats(built.spans, (item) => item.service).sort(
    (x, y) => y.spanCount - x.spanCount,
  );
  assert.deepEqual(
    [svc.spanCount, svc.errorCount, svc.minNs, svc.medianNs, svc.maxNs, svc.totalNs, svc.selfNs],
    [3, 1, 10, 30, 40, 80, 80],
  );
  assert.equal(svc.longest, at(built, "a"));
  assert.deepEqual(sorted([svc, db], "maxNs", true), [db, svc]);
  assert.deepEqual(sorted([db, svc], "key", false), [svc, db]);
  const even = spanStats(trace(span("a", "", 0, 4), span("b", "", 0, 2)).spans, () => "");
  assert.equal(even[0].medianNs, 3);
});

test("viewport is clamped to the trace and the minimum length", () => {
  assert.deepEqual(clampViewport({ from: -0.5, to: 0.5 }, 1e9), { from: 0, to: 1 });
  assert.deepEqual(clampViewport({ from: 0.75, to: 1.25 }, 1e9), { from: 0.5, to: 1 });
  assert.deepEqual(clampViewport({ from: 0.5, to: 0.5 }, 100), { from: 0.5, to: 0.6 });
  assert.deepEqual(clampViewport({ from: 0.2, to: 0.3 }, 0), FULL_VIEWPORT);
  assert.deepEqual(scaled({ from: 0.5, to: 1 }, 0.5, 0), { from: 0.5, to: 0.75 });
  assert.deepEqual(moved({ from: 0, to: 0.5 }, 0.5), { from: 0.25, to: 0.75 });
  assert.deepEqual(byKey("+", FULL_VIEWPORT), { from: 0.25, to: 0.75 });
  assert.equal(byKey("x", FULL_VIEWPORT), null);
});

test("viewport round-trips through the URL", () => {
  const part = { from: 0.25, to: 0.75 };
  assert.deepEqual(parseViewport(formatViewport(part)), part);
  assert.equal(formatViewport(FULL_VIEWPORT), null);
  for (const nonsense of [null, "", "0.5", "0.7-0.2", "0-7", "a-b"])
    assert.deepEqual(parseViewport(nonsense), FULL_VIEWPORT);
  const tiny = parseViewport(formatViewport({ from: 0.123456789, to: 0.12345689 }));
  assert.ok(Math.abs(tiny.to - tiny.from - 1.01e-7) < 2e-9);
});

test("tickLabel uses enough digits to distinguish adjacent ticks", () => {
  const labels = (from, step) => [0, 1, 2].map((n) => tickLabel(from + n * step, step));
  assert.deepEqual(labels(0, 15e9), ["0 s", "15 s", "30 s"]);
  assert.deepEqual(labels(6e9, 0.75e9), ["6 s", "6.75 s", "7.5 s"]);
  assert.deepEqual(labels(1.2e9, 5e3), ["1.2 s", "1.200005 s", "1.20001 s"]);
  assert.deepEqual(labels(0, 250), ["0 ns", "250 ns", "500 ns"]);
  assert.equal(new Set(labels(59e9, 10)).size, 3);
});

test("taskSteps collapses a task to its steps, but hides no failure", () => {
  const steps = (name, status) =>
    taskSteps(
      trace(
        span("1", "", 0, 9, { name }),
        span("2", "1", 0, 1, { name: "guild.create" }),
        ...Array.from({ length: 20 }, (_, n) => span(`a${n}`, "2")),
        span("3", "1", 1, 2),
        span("4", "3", 1, 2, { name: "execution.task" }),
        span("5", "4", 1, 2, { status }),
      ),
    ).map((step) => step.name);
  assert.deepEqual(steps("task.run", 0), ["guild.create", "execution.task"]);
  assert.deepEqual(steps("task.run", 2), ["guild.create"]);
  assert.deepEqual(steps("GET /", 0), []);
});
