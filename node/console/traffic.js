// This node's throughput, latency, repair and storage. Rates are differences between successive documents,
// so the charts begin when the page is opened.

/** @import { Histogram, State } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, figures, html, svg } from "./dom.js";
import { bytes, duration, NONE, number, sum } from "./format.js";

/**
 * The activity between two documents. Rates are per second.
 * @typedef {object} Sample
 * @property {number} from The node's uptime at the first document.
 * @property {number} at The node's uptime at the second.
 * @property {Map<string, number>} operations
 * @property {Map<string, number>} keyspaces
 * @property {Map<string, Histogram>} latency
 * @property {number} total
 * @property {number} refused
 * @property {number} unknown
 * @property {number | undefined} p50 Over all operations.
 * @property {number | undefined} p99
 */

/** The time that the charts cover, once the page has been open for that long. */
export const HISTORY_SECONDS = 300;
const CHART_SECONDS_MIN = 30;
/** The line is broken where documents are further apart, as after an outage or in a hidden tab. */
const GAP_SECONDS = 15;
const OPERATIONS = ["get", "put", "delete", "scan"];
const WIDTH = 300, HEIGHT = 80;

/**
 * Interpolates within a bucket, as Prometheus does.
 * @param {Histogram} histogram
 * @param {number} fraction
 * @returns {number | undefined} Seconds, or `undefined` without requests.
 */
function quantile(histogram, fraction) {
  const rank = fraction * (histogram.at(-1)?.[1] ?? 0);
  let [lower, below] = [0, 0];
  for (const [bound, count] of rank > 0 ? histogram : []) {
    if (bound === null) return lower;
    if (count >= rank) return lower + (bound - lower) * (rank - below) / (count - below);
    [lower, below] = [bound, count];
  }
  return undefined;
}

/**
 * @param {State} before
 * @param {State} now A later document of the same process.
 * @returns {Sample | undefined} `undefined` across a gap.
 */
export function sample(before, now) {
  const seconds = now.uptime_seconds - before.uptime_seconds;
  if (seconds > GAP_SECONDS) return undefined;
  /** @type {(count: number, earlier: number | undefined) => number} */
  const rate = (count, earlier) => Math.max(count - (earlier ?? 0), 0) / seconds;
  /** @type {Map<string, Histogram>} */
  const latency = new Map();
  for (const [op, buckets] of Object.entries(now.latency)) {
    latency.set(op, buckets.map(([bound, count], at) => [bound, rate(count, before.latency[op]?.[at]?.[1])]));
  }
  const histograms = [...latency.values()];
  /** @type {Histogram} */
  const all = (histograms[0] ?? []).map((
    [bound],
    at,
  ) => [bound, sum(histograms.map((one) => one[at]?.[1] ?? 0))]);
  const earlier = new Map(before.view.cluster?.keyspaces.map(({ name, requests }) => [name, requests]));
  return {
    from: before.uptime_seconds,
    at: now.uptime_seconds,
    operations: new Map([...latency].map(([op, buckets]) => [op, buckets.at(-1)?.[1] ?? 0])),
    keyspaces: new Map(
      now.view.cluster?.keyspaces.map(({ name, requests }) => [name, rate(requests, earlier.get(name))]),
    ),
    latency,
    total: all.at(-1)?.[1] ?? 0,
    refused: rate(now.view.requests.refused, before.view.requests.refused),
    unknown: rate(now.view.requests.unknown, before.view.requests.unknown),
    p50: quantile(all, 0.5),
    p99: quantile(all, 0.99),
  };
}

/**
 * @param {Sample[]} history
 * @param {[string, (sample: Sample) => number | undefined][]} lines The colour and value of each line.
 * @param {(value: number) => string} format
 * @returns {Element}
 */
function chart(history, lines, format) {
  const end = history.at(-1)?.at ?? 0;
  const span = Math.max(end - (history[0]?.at ?? 0), CHART_SECONDS_MIN);
  const peak = Math.max(0, ...lines.flatMap(([, value]) => history.map((sample) => value(sample) ?? 0)));
  const paths = lines.map(([tone, value]) => {
    const steps = history.map((sample, index) => {
      const [height, previous] = [value(sample), history[index - 1]];
      if (height === undefined) return "";
      const x = WIDTH * (1 - (end - sample.at) / span);
      const point = `${x.toFixed(1)} ${(HEIGHT * (1 - height / (peak || 1))).toFixed(1)}`;
      const continues = previous?.at === sample.from && value(previous) !== undefined;
      return continues ? `L${point}` : `M${point}h0`;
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
      html("span", {}, peak > 0 ? `peak ${format(peak)}` : history.length > 0 ? "no requests" : "measuring"),
    ),
  );
}

/** @type {(title: string, note: string, ...children: Child[]) => Element} */
const card = (title, note, ...children) =>
  html("section", { class: "card" }, html("h3", {}, `${title} `, html("small", {}, note)), ...children);

/**
 * @param {State} state
 * @param {Sample[]} history
 * @param {Sample | undefined} now
 * @returns {Child[]}
 */
export function traffic({ totals, view }, history, now) {
  /** @type {(tone: string, value: string, label: string) => Element} */
  const headline = (tone, value, label) => html("span", {}, html("b", {}, value), badge(tone, label));
  /** @type {(sample: Sample) => number} */
  const errors = (sample) => sample.refused + sample.unknown;
  const peers = view.cluster?.members.filter((member) => !member.is_self) ?? [];
  /** @type {(values: number[]) => string} */
  const longest = (values) => values.length > 0 ? duration(Math.max(...values)) : NONE;
  return [
    card(
      "Throughput",
      "per second",
      html(
        "p",
        { class: "headline" },
        headline("busy", number(now?.total), "requests"),
        headline("bad", number(now && errors(now)), "refused or unknown"),
      ),
      chart(
        history,
        [["bad", (sample) => errors(sample) || undefined], ["busy", (sample) => sample.total]],
        number,
      ),
      figures(OPERATIONS.map((op) => [op, number(now?.operations.get(op))])),
    ),
    card(
      "Latency",
      "estimated from buckets",
      html(
        "p",
        { class: "headline" },
        headline("busy", duration(now?.p50), "median"),
        headline("tail", duration(now?.p99), "p99"),
      ),
      chart(history, [["tail", (sample) => sample.p99], ["busy", (sample) => sample.p50]], duration),
      figures(OPERATIONS.map((op) => [`${op} p99`, duration(quantile(now?.latency.get(op) ?? [], 0.99))])),
    ),
    card(
      "Repair and storage",
      "counts since start",
      figures([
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
      ]),
    ),
  ];
}
