// @ts-check
// Time series charts and sparklines. Each chart has an equivalent data table.

import uPlot from "../vendor/uplot/uPlot.esm.js";
import { valueAxis } from "./axis.js";
import { keepDrawn } from "./canvas.js";
import { canvasColour } from "./colours.js";
import { displayName, h, svg } from "./dom.js";
import { dateMinute, dateTime } from "./format.js";
import { placeLabels } from "./line_labels.js";

const DAY_S = 86_400;

/** Higher markers, relative to the lines, are pinned to the top, so that they do not flatten the lines. */
const MAX_MARKER_FACTOR = 2;

/** Upper bound for the width of a character in an axis label. */
const LABEL_CHAR_PX = 7.5;

const TICKS_S = [
  1,
  5,
  15,
  30,
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((min) => min * 60),
  ...[1, 2, 5, 10, 30, 90, 365].map((days) => days * DAY_S),
];

/** The width of the value axis of lanes, which must align. */
const LANE_AXIS_PX = 76;

/** The widest time label. It is centred on its tick, so half of it may extend beyond the plot. */
const TIME_LABEL_PX = "00:00:00".length * LABEL_CHAR_PX;

/**
 * Time axis label formats by tick interval in seconds, with the suffixes added at year, day and
 * minute boundaries. The columns are defined by uPlot.
 *
 * @type {uPlot.Axis.Values}
 */
const TIME_FORMATS = [
  [DAY_S, "{MMM} {D}", "\n{YYYY}", null, null, null, null, null, 1],
  [60, "{HH}:{mm}", "\n{MMM} {D}", null, "\n{MMM} {D}", null, null, null, 1],
  [1, "{HH}:{mm}:{ss}", "\n{MMM} {D}", null, "\n{MMM} {D}", null, null, null, 1],
];

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {(number | null)[]} values One per timestamp; null for gaps.
 * @property {number | null} [overall] The figure that the legend shows without a cursor; null for a dash.
 * @property {string} [colour] A custom property of base.css.
 * @property {string} [className] The class that defines the property, if it is not global: "svc-3".
 *
 * @typedef {{startMs: number, endMs: number, className: string, href?: string, label?: string}} Period
 *
 * @typedef {object} ChartOptions
 * @property {string} title
 * @property {string} [scope] The period of the series' `overall` figures.
 * @property {boolean} [showsLatest] Without a cursor, show the last step. It may be partial, so the view must have no figure for a longer period.
 * @property {number[]} timesS Since the Unix epoch, ascending.
 * @property {number} [endS] The end of the last step. If set, each value is drawn across its step.
 * @property {Series[]} series
 * @property {(value: number) => string} format
 * @property {(highest: number) => import("./axis.js").Unit | undefined} [unit] Selects the unit of the value axis.
 * @property {Promise<{timeS: number, label: string}[]>} [deployments] Drawn as vertical lines.
 * @property {Period[] | Promise<Period[]>} [periods] Drawn as shaded bands.
 * @property {"first" | "middle" | "last"} [lane] The position in a stack of low charts that share a time axis and a cursor.
 * @property {number} [minTop] The value axis reaches at least this value, so that small values look small.
 * @property {number} [heightPx]
 * @property {{timeS: number, value: number, href: string, label: string, series?: number}[]} [markers]
 *   Links drawn as points. One with the index of a `series` is hidden together with it.
 * @property {boolean} [isBars] Draw columns instead of lines.
 * @property {(fromMs: number, toMs: number) => void} [onSelect] Called with the dragged range, or
 *   with one step for a click.
 */

/** @param {ChartOptions} options */
export function timeChart({
  title,
  scope = "",
  showsLatest = false,
  timesS,
  series,
  format,
  heightPx = 180,
  isBars = false,
  markers = [],
  unit,
  deployments,
  periods,
  lane,
  minTop = 0,
  endS,
  onSelect,
}) {
  const holder = h("div", { class: "chart-canvas" });
  // A refresh measures the layout before the chart is drawn.
  holder.style.minHeight = `${heightPx}px`;
  const stepS = timesS.length > 1 ? timesS[1] - timesS[0] : 60;
  /** @type {uPlot | null} */
  let plot = null;
  let downAt = 0;
  const links = markers.map(({ href, label }) =>
    h("a", { class: "chart-marker", href, title: label, "aria-label": label, "data-nav": true }),
  );
  /** @type {(self: uPlot, marker: {series?: number}) => boolean} */
  const isShown = (self, marker) =>
    marker.series === undefined || self.series[marker.series + 1].show !== false;
  /** @param {uPlot} self */
  const placeMarkers = (self) => {
    for (const [index, { timeS, value }] of markers.entries()) {
      links[index].hidden = !isShown(self, markers[index]);
      // A marker in the last step lies beyond the end of the axis.
      links[index].style.left =
        `${self.valToPos(Math.min(timeS, self.scales.x.max ?? timeS), "x")}px`;
      const topPx = self.valToPos(value, "y");
      links[index].style.top = `${Math.max(0, topPx)}px`;
      links[index].classList.toggle("beyond", topPx < -1);
    }
    self.over.append(...links);
  };
  /** @type {{timeS: number, element: HTMLElement}[]} */
  let lines = [];
  /** @type {(Period & {element: HTMLElement})[]} */
  let bands = [];
  /** @param {uPlot} self */
  const placeEvents = (self) => {
    const widthPx = self.over.clientWidth;
    const position = (/** @type {number} */ timeS) =>
      Math.max(0, Math.min(self.valToPos(timeS, "x"), widthPx));
    for (const { startMs, endMs, element } of bands) {
      element.style.left = `${position(startMs / 1000)}px`;
      element.style.width = `${position(endMs / 1000) - position(startMs / 1000)}px`;
      self.over.append(element);
    }
    const lefts = lines.map(({ timeS }) => position(timeS));
    for (const { element } of lines) {
      element.style.maxWidth = "";
      self.over.append(element);
    }
    // The width is rounded, and a fraction too little would truncate the label.
    const widths = lines.map(({ element }) => element.offsetWidth + 1);
    for (const [at, { isFlipped, maxWidthPx }] of placeLabels(lefts, widths, widthPx).entries()) {
      const { style, classList } = lines[at].element;
      style.left = `${lefts[at]}px`;
      style.maxWidth = `${maxWidthPx}px`;
      classList.toggle("flipped", isFlipped);
    }
  };
  const isLabelled = !lane || lane === "first";
  void Promise.all([deployments, periods]).then(([found = [], shaded = []]) => {
    lines = found.map(({ timeS, label }) => {
      const text = h(
        "bdi",
        { title: displayName(label) },
        h("span", { class: "visually-hidden" }, "Deployment: "),
        displayName(label),
      );
      return { timeS, element: h("span", { class: "chart-deployment" }, isLabelled && text) };
    });
    // Shorter periods come last, so that longer ones do not cover their links.
    bands = shaded
      .toSorted((a, b) => b.endMs - b.startMs - (a.endMs - a.startMs))
      .map((period) => {
        const { className, href, label } = period;
        // Lists link to the same pages, with larger targets.
        const link =
          isLabelled &&
          href &&
          h("a", { href, title: label, "data-nav": true, tabindex: -1, "aria-hidden": "true" });
        return { ...period, element: h("span", { class: `chart-period ${className}` }, link) };
      });
    if (plot) placeEvents(plot);
  });
  let yAxis = valueAxis([], format, unit);
  /** @type {(plot: uPlot, min: number, max: number) => uPlot.Range.MinMax} */
  const range = (_plot, min, max) => {
    const near = markers
      .map(({ value }) => value)
      .filter((value) => !max || value <= Math.abs(max) * MAX_MARKER_FACTOR);
    yAxis = valueAxis([min ?? 0, max ?? 0, minTop, ...near], format, unit);
    if (lane)
      yAxis = {
        ticks: [0, Number(yAxis.ticks.at(-1))],
        labels: ["0", String(yAxis.labels.at(-1))],
      };
    return [yAxis.ticks[0], yAxis.ticks[yAxis.ticks.length - 1]];
  };
  const latest = timesS.findLastIndex((_, at) =>
    series.some(({ values }) => (values[at] ?? null) !== null),
  );

  const draw = () => {
    plot?.destroy();
    const [text, line] = [canvasColour("--muted"), canvasColour("--line")];
    const axis = {
      stroke: text,
      grid: { stroke: line, width: 1 },
      ticks: { stroke: line, width: 1 },
    };
    const bars = isBars && uPlot.paths.bars ? { paths: uPlot.paths.bars({ size: [0.9, 60] }) } : {};
    const stepped =
      endS && uPlot.paths.stepped
        ? { paths: uPlot.paths.stepped({ align: 1, alignGaps: 1 }), points: { show: false } }
        : {};
    plot = new uPlot(
      {
        width: holder.clientWidth || 300,
        height: heightPx,
        cursor: {
          drag: { x: Boolean(onSelect), y: false, setScale: false },
          y: false,
          ...(lane && {
            sync: {
              key: "lanes",
              filters: { pub: (type) => type.startsWith("mousem") || type === "mouseleave" },
            },
          }),
        },
        // Deployments are labelled above the plot, where they hide no values.
        padding: lane
          ? [lane === "first" ? 24 : 8, TIME_LABEL_PX / 2, lane === "last" ? 0 : 8, 0]
          : [deployments ? 18 : null, TIME_LABEL_PX / 2, null, null],
        legend: {
          live: true,
          markers: {
            width: 0,
            fill: (_plot, at) =>
              at ? canvasColour(series[at - 1].colour ?? "--accent", series[at - 1].className) : "",
          },
        },
        scales: { y: { range } },
        axes: [
          {
            ...axis,
            values: TIME_FORMATS,
            incrs: TICKS_S,
            space: TIME_LABEL_PX + LABEL_CHAR_PX,
            ...(lane &&
              (lane === "last"
                ? { size: 48 }
                : { size: 0, values: () => [], ticks: { show: false } })),
          },
          {
            ...axis,
            splits: () => yAxis.ticks,
            values: () => yAxis.labels,
            size: () =>
              lane
                ? LANE_AXIS_PX
                : 20 + LABEL_CHAR_PX * Math.max(...yAxis.labels.map(({ length }) => length)),
          },
        ],
        series: [
          {
            label: "Time",
            value: (_plot, atS) =>
              timesS.length && (atS || showsLatest)
                ? dateMinute(BigInt(Math.round((atS ?? timesS.at(latest)) * 1000)) * 1_000_000n)
                : scope,
          },
          ...series.map(({ label, values, overall, colour = "--accent", className }) => {
            const stroke = canvasColour(colour, className);
            const fill = isBars ? stroke : undefined;
            /** @type {(plot: uPlot, value: number, series: number, at: number | null) => string} */
            const value = (_plot, _value, _series, at) => {
              const shown =
                at === null && !showsLatest
                  ? overall
                  : (values[Math.min(at ?? latest, values.length - 1)] ?? null);
              if (shown === undefined) return "";
              return shown === null ? "–" : format(shown);
            };
            return {
              label,
              stroke,
              fill,
              width: 1.5,
              value,
              points: { show: false, filter: isBars ? null : isolated },
              ...bars,
              ...stepped,
            };
          }),
        ],
        hooks: {
          draw: [placeMarkers, placeEvents],
          setSelect: [
            (self) => {
              if (self.select.width < 2) return;
              const [from, to] = [self.select.left, self.select.left + self.select.width];
              onSelect?.(self.posToVal(from, "x") * 1000, self.posToVal(to, "x") * 1000);
            },
          ],
        },
      },
      /** @type {uPlot.AlignedData} */ (
        endS
          ? [[...timesS, endS], ...series.map(({ values }) => closed(values))]
          : [timesS, ...series.map(({ values }) => values)]
      ),
      holder,
    );
    // The legend is a table only for its layout.
    if (lane) plot.root.querySelector(".u-legend")?.setAttribute("role", "presentation");
    if (!onSelect) return;
    const { over } = plot;
    over.addEventListener("mousedown", (event) => (downAt = event.clientX));
    over.addEventListener("click", (event) => {
      // A value that is drawn across its step belongs to the preceding time, not to the nearest.
      const atS = plot?.posToVal(plot.cursor.left ?? 0, "x") ?? 0;
      const at = endS
        ? Math.max(
            0,
            timesS.findLastIndex((timeS) => timeS <= atS),
          )
        : plot?.cursor.idx;
      if (event.target instanceof HTMLAnchorElement) return;
      if (Math.abs(event.clientX - downAt) > 2 || at === null || at === undefined) return;
      onSelect(timesS[at] * 1000, (timesS[at] + stepS) * 1000);
    });
  };

  keepDrawn(
    holder,
    (isRestyled) =>
      plot && !isRestyled ? plot.setSize({ width: holder.clientWidth, height: heightPx }) : draw(),
    () => {
      plot?.destroy();
      plot = null;
    },
  );
  return h(
    "figure",
    { class: lane ? "chart lane" : "chart" },
    h("figcaption", {}, title),
    holder,
    valuesTable(title, timesS, series, format),
  );
}

/** @param {(number | null)[]} values The last one is repeated at the end of its step, up to which its line extends. */
function closed(values) {
  const last = values.findLastIndex((value) => value !== null);
  return [...values, null].with(last + 1, values[last] ?? null);
}

/**
 * Return the indices of points without neighbours, which a line would not show.
 *
 * @param {uPlot} plot
 * @param {number} series
 * @returns {number[]}
 */
function isolated(plot, series) {
  const values = plot.data[series];
  return [...values.keys()].filter(
    (at) =>
      (values[at] ?? null) !== null &&
      (values[at - 1] ?? null) === null &&
      (values[at + 1] ?? null) === null,
  );
}

/**
 * Build the accessible data table for a chart. Rows are rendered on first expansion.
 *
 * @param {string} title
 * @param {number[]} timesS
 * @param {Series[]} series
 * @param {(value: number) => string} format
 */
function valuesTable(title, timesS, series, format) {
  const details = h(
    "details",
    { class: "chart-values" },
    h("summary", {}, "Data table", h("span", { class: "visually-hidden" }, ` for ${title}`)),
  );
  details.addEventListener("toggle", () => {
    if (!details.open || details.childElementCount > 1) return;
    const head = h(
      "tr",
      {},
      h("th", { scope: "col" }, "Time"),
      ...series.map(({ label }) => h("th", { scope: "col" }, label)),
    );
    const rows = timesS.map((atS, index) => {
      const cells = series.map(({ values }) =>
        h("td", {}, values[index] === null ? "–" : format(Number(values[index]))),
      );
      return h(
        "tr",
        {},
        h(
          "th",
          { scope: "row" },
          dateTime(BigInt(Math.round(atS * 1000)) * 1_000_000n).replace(".000", ""),
        ),
        ...cells,
      );
    });
    details.append(
      h(
        "div",
        { class: "scroll", tabindex: 0 },
        h("table", { class: "data" }, h("thead", {}, head), h("tbody", {}, ...rows)),
      ),
    );
  });
  return details;
}

/**
 * Render an inline chart for a table cell.
 *
 * @param {(number | null)[]} values
 * @param {string} label Description of the trend for screen readers.
 * @param {string} [className]
 * @param {number} [minTop] As in `timeChart`.
 */
export function sparkline(values, label, className = "", minTop = 0) {
  const [width, height] = [120, 26];
  const bottom = Math.min(0, ...values.map((value) => value ?? 0));
  const top = Math.max(minTop, ...values.map((value) => value ?? 0));
  const step = width / Math.max(1, values.length - 1);
  let path = "";
  let isOn = false;
  for (const [at, value] of values.entries()) {
    if (value !== null) {
      const y = height - 2 - ((value - bottom) / (top - bottom || 1)) * (height - 4);
      path += `${isOn ? "L" : "M"}${(at * step).toFixed(1)} ${y.toFixed(1)}`;
      // An isolated point would be a zero-length path.
      if (!isOn && (values[at + 1] ?? null) === null) path += "m-3 0h6";
    }
    isOn = value !== null;
  }
  return svg(
    "svg",
    {
      class: `sparkline ${className}`,
      viewBox: `0 0 ${width} ${height}`,
      role: "img",
      "aria-label": label,
      preserveAspectRatio: "none",
    },
    svg("path", { d: path, "vector-effect": "non-scaling-stroke" }),
  );
}
