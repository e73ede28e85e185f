// The cluster's requests, errors and latency, and this node's repair and storage. The history comes from the
// node, so the page keeps none.

/** @import { Cluster, Point, State, Traffic } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, figures, html, svg } from "./dom.js";
import { bytes, duration, NONE, number, plural, sum } from "./format.js";

/** @typedef {(point: Point) => number | undefined} Reading */

const CHART_SECONDS_MIN = 60;
/** The line is broken where points are more rounds apart, as after this node was paused or cut off. */
const GAP_ROUNDS = 2.5;
const WIDTH = 300, HEIGHT = 80;

/** @type {(us: number | null) => number | undefined} */
const seconds = (us) => us === null ? undefined : us / 1e6;
/** @type {Reading} */
const requests = (point) => point[1];
/** @type {Reading} */
const errors = (point) => point[2];
/** @type {Reading} */
const median = (point) => seconds(point[3]);
/** @type {Reading} */
const p99 = (point) => seconds(point[4]);

/**
 * @param {Traffic} traffic
 * @param {[string, Reading][]} lines The colour and value of each line.
 * @param {(value: number) => string} format
 * @returns {Element}
 */
function chart({ history, round_seconds }, lines, format) {
  const span = Math.max(history[0]?.[0] ?? 0, CHART_SECONDS_MIN);
  const peak = Math.max(0, ...lines.flatMap(([, value]) => history.map((point) => value(point) ?? 0)));
  const paths = lines.map(([tone, value]) => {
    const steps = history.map((point, index) => {
      const height = value(point);
      if (height === undefined) return "";
      const [age] = point;
      const x = WIDTH * (1 - age / span);
      const y = HEIGHT * (1 - height / (peak || 1));
      const position = `${x.toFixed(1)} ${y.toFixed(1)}`;
      const previous = history[index - 1];
      const continues = previous && previous[0] - age < GAP_ROUNDS * round_seconds &&
        value(previous) !== undefined;
      return continues ? `L${position}` : `M${position}h0`;
    });
    return svg("path", { class: tone, d: steps.join("") });
  });
  return html(
    "figure",
    {},
    svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      ...paths,
    ),
    html(
      "figcaption",
      {},
      html("span", {}, `last ${duration(span)}`),
      html("span", {}, peak > 0 ? `peak ${format(peak)}` : history.length > 0 ? "none" : "measuring"),
    ),
  );
}

/** @type {(title: string, note: string, ...children: Child[]) => Element} */
const card = (title, note, ...children) =>
  html("section", { class: "card" }, html("h3", {}, `${title} `, html("small", {}, note)), ...children);

/** @type {(...items: [tone: string, value: string, label: string][]) => Element} */
const headline = (...items) =>
  html(
    "p",
    { class: "headline" },
    ...items.map(([tone, value, label]) => html("span", {}, html("b", {}, value), badge(tone, label))),
  );

/**
 * Names the members that the figures cover.
 * @param {Cluster} cluster
 * @returns {string}
 */
export function coverage({ traffic, members }) {
  if (!traffic.now) return "waiting for the members' figures";
  const { reporting } = traffic.now;
  if (reporting >= members.length) return `figures of ${plural(members.length, "member")}`;
  if (!traffic.is_exchanged) return "figures of this node only, until every member is upgraded";
  return `figures of ${number(reporting)} of ${number(members.length)} members`;
}

/**
 * @param {Traffic} traffic
 * @returns {Child[]}
 */
export function charts(traffic) {
  const operations = traffic.now?.operations ?? [];
  /** @type {(reading: Reading) => number | undefined} */
  const now = (reading) => traffic.now ? reading(traffic.now.total) : undefined;
  /** @type {(points: Point[]) => string} */
  const failing = (points) => {
    const all = sum(points.map((point) => requests(point) ?? 0));
    return all > 0 ? `${number(100 * sum(points.map((point) => errors(point) ?? 0)) / all)} %` : NONE;
  };
  const lastError = traffic.history.filter(errors).at(-1);
  return [
    card(
      "Requests",
      "per second",
      headline(["busy", number(now(requests)), "answered"]),
      chart(traffic, [["busy", requests]], number),
      figures(operations.map((one) => [one.name, number(one.requests)])),
    ),
    card(
      "Errors",
      "per second",
      headline(["bad", number(now(errors)), "refused or unknown"]),
      chart(traffic, [["bad", errors]], number),
      figures([
        ["share now", failing(traffic.now ? [traffic.now.total] : [])],
        ["in the chart", failing(traffic.history)],
        ["latest", lastError ? `${duration(lastError[0])} ago` : NONE],
      ]),
    ),
    card(
      "Latency",
      "estimated from buckets; p99 by operation",
      headline(["busy", duration(now(median)), "median"], ["tail", duration(now(p99)), "p99"]),
      chart(traffic, [["tail", p99], ["busy", median]], duration),
      figures(operations.map((one) => [one.name, duration(seconds(one.p99_us))])),
    ),
  ];
}

/**
 * @param {State} state
 * @returns {Element}
 */
export function repair({ totals, view }) {
  const peers = view.cluster?.members.filter((member) => !member.is_self) ?? [];
  /** @type {(values: number[]) => string} */
  const longest = (values) => values.length > 0 ? duration(Math.max(...values)) : NONE;
  return figures([
    ["Hints pending", number(sum(peers.map((peer) => peer.hints)))],
    ["Keys handed off", number(totals.hints_delivered_total)],
    ["Replicas rebuilding", number(view.rebuilding)],
    ["Replication lag", longest(peers.map((peer) => peer.lag_seconds))],
    ["Oldest comparison", longest(peers.flatMap((peer) => peer.compared_seconds ?? []))],
    ["Comparisons", number(totals.sync_rounds_total)],
    ["Keys repaired", number(totals.sync_keys_repaired_total)],
    ["Data repaired", bytes(totals.sync_bytes_total)],
    ["Read repairs", number(totals.read_repairs_total)],
    ["Disk used", bytes(totals.disk_bytes)],
    ["Disk free", bytes(totals.disk_free_bytes)],
    ["Tombstones", number(totals.tombstones)],
  ]);
}
