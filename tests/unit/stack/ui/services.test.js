// Run by test_page_modules.py under Node, next to a copy of the UI's static files.

import assert from "node:assert/strict";
import test from "node:test";

import { choiceOf, comparisonSpec, scanWindow } from "./static/services/comparisons.js";
import { formatRatio } from "./static/services/format.js";
import { graphOf, neighbourhood } from "./static/services/graph.js";
import {
  durationTicks,
  heatOf,
  readRegion,
  regionOf,
  regionParams,
  timeTicks,
} from "./static/services/heat.js";
import { curve, drawingOf } from "./static/services/layout.js";
import { serviceUrl, withParams } from "./static/services/urls.js";
import { atLeast, equals, spansWith, tracesUrl } from "./static/services/span_filters.js";
import { fillGaps, fitSteps, stepsOf } from "./static/services/steps.js";
import { sorted } from "./static/services/table.js";
import { chosenVersions } from "./static/services/versions.js";
import { centreOn, fitView, zoomed } from "./static/services/zoom.js";

const MINUTE_MS = 60_000;
const T0_MS = 1_700_000_040_000;
const SUMS = {
  calls: 60,
  errors: 3,
  callsPerSecond: 1,
  errorRatio: 0.05,
  total: 600,
  p50: 10,
  p95: 20,
  p99: 30,
};
const range = { startMs: T0_MS, endMs: T0_MS + 60 * MINUTE_MS, lookback: "" };

function call(client, server, connection = "request") {
  return { client, server, connection, ...SUMS, atServer: { p50: 1, p95: 2, p99: 3 } };
}

test("formatRatio rounds to a short percentage", () => {
  assert.deepEqual([0, 0.0004, 0.0213, 0.5, 1].map(formatRatio), [
    "0%",
    "<0.1%",
    "2.1%",
    "50%",
    "100%",
  ]);
});

test("steps align with the range end and gaps are null", () => {
  const late = { startMs: T0_MS, endMs: T0_MS + 59.5 * MINUTE_MS };
  const steps = stepsOf(late, 30);
  assert.deepEqual(steps, { startMs: T0_MS, endMs: late.endMs, stepMin: 2 });
  const last = { ...SUMS, start: (T0_MS + 58 * MINUTE_MS) * 1000, calls: 90 };
  const { timesS, at } = fillGaps(steps, [last]);
  assert.equal(timesS.length, 30);
  assert.equal(at[0], null);
  assert.equal(at[29], last);
});

test("fitSteps drops the time before the first span and refines the steps", () => {
  const endMs = T0_MS + 1440 * MINUTE_MS;
  const day = stepsOf({ startMs: T0_MS, endMs }, 48);
  assert.deepEqual(fitSteps(day, endMs - 80.5 * MINUTE_MS), {
    startMs: endMs - 82 * MINUTE_MS,
    endMs,
    stepMin: 2,
  });
  assert.deepEqual(fitSteps(day, endMs - 35_000), {
    startMs: endMs - 5 * MINUTE_MS,
    endMs,
    stepMin: 1,
  });
  for (const dataStartMs of [0, T0_MS + MINUTE_MS, endMs + 1])
    assert.equal(fitSteps(day, dataStartMs), day);
});

test("stepsOf starts steps of several hours on the hour", () => {
  const { startMs, stepMin } = stepsOf({ startMs: T0_MS, endMs: T0_MS + 7 * 1440 * MINUTE_MS }, 90);
  assert.deepEqual([startMs % (60 * MINUTE_MS), stepMin], [0, 120]);
});

test("graphOf keeps a database distinct from a service of the same name", () => {
  const graph = graphOf({
    services: [
      { service: "orders", ...SUMS },
      { service: "web", ...SUMS },
    ],
    calls: [
      call("web", "orders"),
      call("web", "orders", "external"),
      call("orders", "orders", "database"),
    ],
  });
  assert.deepEqual([...graph.nodes.keys()], ["service:orders", "service:web", "database:orders"]);
  assert.deepEqual(
    graph.edges.map(({ to }) => to),
    ["service:orders", "service:orders", "database:orders"],
  );
  assert.deepEqual(
    [...neighbourhood(graph, "service:web").nodes.keys()],
    ["service:orders", "service:web"],
  );
});

test("graphOf routes messaging edges through a known topic", () => {
  const calls = [
    call("shop", "t", "publish"),
    call("t", "mail", "consume"),
    call("shop", "mail", "messaging"),
    call("shop", "log", "messaging"),
  ];
  const { nodes, edges } = graphOf({ services: [], calls });
  assert.deepEqual(
    edges.map(({ from, to }) => `${from} ${to}`),
    ["service:shop topic:t", "topic:t service:mail", "service:shop service:log"],
  );
  assert.equal(nodes.get("topic:t").metrics, null);
});

test("layout has no overlapping nodes in a large cyclic graph", () => {
  const names = Array.from({ length: 50 }, (_, number) => `service ${number}`);
  const calls = names.flatMap((name, at) => [
    call(name, names[(at + 1) % 50]),
    call(name, names[(at * 7) % 50]),
    call(name, name),
  ]);
  const { nodes, edges, isDense } = drawingOf(graphOf({ services: [], calls }), {
    width: 1400,
    height: 600,
  });
  assert.equal(isDense, true);
  assert.equal(nodes.length, 50);
  assert.ok(edges.every(({ from, to, points }) => from !== to && points.length > 1));
  const overlaps = nodes.some((a) =>
    nodes.some((b) => a !== b && Math.abs(a.x - b.x) < a.width && Math.abs(a.y - b.y) < a.height),
  );
  assert.equal(overlaps, false);
});

test("edges do not pass behind nodes in either orientation", () => {
  const pairs = [
    "web orders",
    "web catalog",
    "orders pay",
    "orders topic",
    "orders stock",
    "orders catalog",
    "orders db",
    "topic mail",
    "stock db",
    "catalog db",
    "mail web",
  ];
  const graph = graphOf({ services: [], calls: pairs.map((pair) => call(...pair.split(" "))) });
  const drawings = [
    { width: 9000, height: 300 },
    { width: 300, height: 9000 },
  ].map((box) => drawingOf(graph, box));
  assert.deepEqual(
    drawings.map(({ isHorizontal }) => isHorizontal),
    [true, false],
  );
  for (const { nodes, edges, isHorizontal } of drawings) {
    for (const { points } of edges) {
      const numbers = curve(points, isHorizontal)
        .match(/-?[\d.]+/g)
        .map(Number);
      for (let at = 0; at + 7 < numbers.length; at += 6) {
        for (let t = 0; t <= 1; t += 0.05) {
          const weights = [(1 - t) ** 3, 3 * t * (1 - t) ** 2, 3 * t ** 2 * (1 - t), t ** 3];
          const [x, y] = [0, 1].map((axis) =>
            weights.reduce((sum, weight, n) => sum + weight * numbers[at + 2 * n + axis], 0),
          );
          const behind = nodes.find(
            (node) =>
              Math.abs(node.x - x) < node.width / 2 - 1 &&
              Math.abs(node.y - y) < node.height / 2 - 1,
          );
          assert.equal(behind?.id, undefined);
        }
      }
    }
  }
});

test("zoom keeps its anchor fixed and fitView does not enlarge", () => {
  const view = zoomed({ scale: 1, x: 10, y: 20 }, 2, { x: 110, y: 120 });
  assert.deepEqual(view, { scale: 2, x: -90, y: -80 });
  assert.deepEqual(fitView({ width: 100, height: 50 }, { width: 300, height: 100 }), {
    scale: 1,
    x: 100,
    y: 25,
  });
});

test("query builders escape span strings", () => {
  const odd = 'a"} || {\\\n`';
  assert.equal(equals("name", odd), `name = ${JSON.stringify(odd)}`);
  assert.equal(equals("status", "error"), "status = error");
  assert.equal(
    equals("span.http.response.status_code", 500),
    "span.http.response.status_code = 500",
  );
  assert.equal(equals("span.tier", "gold"), 'span.tier = "gold"');
  assert.equal(spansWith(), "{ }");
  const url = new URL(tracesUrl("{ }", { startMs: 0, endMs: 1000 }), "http://localhost");
  assert.deepEqual(Object.fromEntries(url.searchParams), {
    traceql: "{ }",
    start: "1970-01-01T00:00:00.000Z",
    end: "1970-01-01T00:00:01.000Z",
    show: "spans",
  });
});

test("service URLs preserve an empty operation name", () => {
  assert.equal(
    serviceUrl({ service: "a b", operation: "" }, { ...range, lookback: "6h" }),
    "/service?name=a+b&operation=&lookback=6h",
  );
  assert.equal(
    withParams(new URL("http://localhost/services?focus=x&q=1"), { focus: "" }),
    "/services?q=1",
  );
});

test("heatmap selection round-trips through the URL", () => {
  const steps = { startMs: T0_MS, endMs: T0_MS + 10 * MINUTE_MS, stepMin: 1 };
  const history = {
    ...SUMS,
    bounds: [10, 20, 40],
    points: [{ ...SUMS, start: (T0_MS + 2 * MINUTE_MS) * 1000, counts: [0, 7] }],
  };
  assert.deepEqual(heatOf(steps, history), {
    columns: 10,
    rows: 2,
    most: 7,
    cells: [{ column: 2, row: 1, count: 7 }],
  });
  const region = regionOf(steps, history.bounds, { column: 4, row: 1 }, { column: 2, row: 1 });
  assert.deepEqual(region, {
    startMs: T0_MS + 2 * MINUTE_MS,
    endMs: T0_MS + 5 * MINUTE_MS,
    minUs: 20,
    maxUs: 40,
  });
  assert.deepEqual(readRegion(new URLSearchParams(regionParams(region))), region);
  assert.equal(readRegion(new URLSearchParams("from=x&to=y&min=1&max=2")), null);
  assert.deepEqual(
    durationTicks([10, 20, 40, 80, 160], 9).map(({ us }) => us),
    [10, 20, 50, 100],
  );
});

test("heatmap time ticks are round", () => {
  const ticks = timeTicks({ startMs: T0_MS, endMs: T0_MS + 60 * MINUTE_MS, stepMin: 1 }, 6);
  assert.ok(ticks.length > 3 && ticks.length < 8);
  assert.ok(ticks.every((atMs) => new Date(atMs).getMinutes() % 10 === 0));
});

test("comparison depends on the URL and the error ratio", () => {
  const params = new URLSearchParams();
  assert.equal(choiceOf(params, { errorRatio: 0.001 }), "slow");
  assert.equal(choiceOf(params, { errorRatio: 0.2 }), "errors");
  params.set("compare", "versions");
  assert.equal(choiceOf(params, { errorRatio: 0.2 }), "versions");
  const options = {
    scope: ['name = "a"'],
    range,
    maxWindowMs: Infinity,
    history: SUMS,
    region: null,
    versions: null,
  };
  assert.equal(comparisonSpec("region", options), null);
  assert.equal(comparisonSpec("versions", options), null);
  assert.equal(comparisonSpec("slow", options).params.selection, "{ duration >= 19800ns }");
  const day = comparisonSpec("day", options).params;
  assert.equal(Number(day.start) - Number(day.baselineStart), 86_400);
  const versions = comparisonSpec("versions", { ...options, versions: ["2", "1"] });
  assert.match(
    versions.params.q,
    /\(resource.service.version = "2" \|\| resource.service.version = "1"\)/,
  );
});

test("scanWindow selects the newest window or one around a region", () => {
  const hour = 3_600_000;
  assert.deepEqual(scanWindow({ startMs: 0, endMs: 10 * hour }, 2 * hour), {
    startMs: 8 * hour,
    endMs: 10 * hour,
  });
  const region = { startMs: 4 * hour, endMs: 5 * hour };
  assert.deepEqual(scanWindow({ startMs: 0, endMs: 10 * hour }, 3 * hour, region), {
    startMs: 3 * hour,
    endMs: 6 * hour,
  });
  const long = { startMs: hour, endMs: 9 * hour };
  assert.deepEqual(scanWindow({ startMs: 0, endMs: 10 * hour }, 2 * hour, long), long);
});

test("sorted orders numbers and strings", () => {
  assert.deepEqual(
    sorted([3, 10, 2], (n) => n, true),
    [10, 3, 2],
  );
  assert.deepEqual(
    sorted(["b", "a"], (text) => text, false),
    ["a", "b"],
  );
});

test("chosenVersions defaults to the two newest versions", () => {
  assert.deepEqual(chosenVersions(new URLSearchParams(), ["3", "2", "1"]), ["3", "2"]);
  assert.deepEqual(chosenVersions(new URLSearchParams("version=1&with=3"), ["3", "2", "1"]), [
    "1",
    "3",
  ]);
  assert.equal(chosenVersions(new URLSearchParams(), ["3"]), null);
});

test("centreOn clamps panning to the drawing's bounds", () => {
  const [content, frame] = [
    { width: 1000, height: 50 },
    { width: 300, height: 100 },
  ];
  const at = (x) => centreOn({ scale: 1, x: 0, y: 25 }, content, frame, { x, y: 25 });
  assert.deepEqual(
    [20, 500, 990].map((x) => at(x).x),
    [0, -350, -700],
  );
  assert.equal(at(500).y, 25);
});

test("curve passes through every point", () => {
  for (const places of [
    [
      [0, 0],
      [9, 0],
    ],
    [
      [0, 0],
      [50, 200],
      [90, 0],
    ],
    [
      [0, 0],
      [0, 0],
      [5, 5],
      [9, 5],
    ],
  ]) {
    const path = curve(
      places.map(([x, y]) => ({ x, y })),
      true,
    );
    const ends = path
      .split(/[MC]/)
      .slice(1)
      .map((part) => part.split(" ").slice(-2).map(Number));
    assert.deepEqual(ends, places);
    assert.doesNotMatch(path, /NaN/);
  }
});

test("a percentile narrows one filter in place, and any other query in a stage", () => {
  assert.equal(
    atLeast('{ work:name = "/{id}" }', 1000),
    '{ work:name = "/{id}" && duration >= 990us }',
  );
  assert.equal(atLeast("{ .a } > { .b }", 1000), "{ .a } > { .b } | { duration >= 990us }");
});
