// Polls the node, renders its state, and reports when the data is stale.
//
// Invariant: at most one request is in flight, and none is sent while the tab is hidden.

/** @import { State } from "./state.d.ts" */
import { badge, byId, html, show } from "./dom.js";
import { duration } from "./format.js";
import { rebalancing, summary } from "./overview.js";
import { dataCentres, ring } from "./ring.js";
import { actors, events, keyspaces, members, resources } from "./tables.js";
import { charts, coverage, repair } from "./traffic.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 10_000;
/** The age at which data is stale, even though no request has failed yet. */
const STALE_MS = 6000;

/** @type {State | undefined} */
let state;
/** @type {string | undefined} */
let selectedName;
/** @type {Set<string>} */
const expanded = new Set();
/** Wall-clock time, which also advances while the computer sleeps. */
let receivedAt = Date.now();
let failure = "";
let headline = "";
let isPolling = false;

/** @type {(id: string) => import("./tables.js").Options} */
const options = (id) => ({
  filter: /** @type {HTMLInputElement} */ (byId(`${id}-filter`)).value,
  isExpanded: expanded.has(id),
});

/** @returns {void} */
function render() {
  if (!state) return;
  const { node, cluster, wan_links } = state.view;
  const overall = summary(state);
  headline = `${overall.headline} · ${node}`;
  byId("main").hidden = false;
  byId("member-of-cluster").hidden = !cluster;
  show(
    "identity",
    ...(cluster ? ["cluster ", html("b", {}, cluster.name), ", "] : []),
    "node ",
    html("b", {}, node),
  );
  show("summary", overall.element);
  show("actors", ...actors(state.actors, expanded.has("actors")));
  show("version", `Anser ${state.version}, up for ${duration(state.uptime_seconds)}`);
  if (!cluster) return;
  const selected = cluster.members.find((member) => member.name === selectedName);
  show("cluster-scope", `as seen by ${node}; ${coverage(cluster)}`);
  show("traffic", ...charts(cluster.traffic));
  show("ring", ...ring(cluster, selected));
  show("dcs", ...dataCentres(cluster, wan_links, selected));
  show("moves", rebalancing(cluster));
  show("resources", ...resources(cluster, options("members")));
  show("members", ...members(cluster, options("members")));
  show("keyspaces", ...keyspaces(cluster, options("keyspaces")));
  show("repair", repair(state));
  show("events", ...events(cluster.events, expanded.has("events")));
}

/** @returns {void} */
function renderFreshness() {
  const ageMs = Date.now() - receivedAt;
  const isStale = failure !== "" || ageMs > STALE_MS;
  const time = new Date(receivedAt).toLocaleTimeString();
  const age = state ? `The page shows the state of ${time}, ${duration(Math.round(ageMs / 1000))} ago. ` : "";
  document.body.classList.toggle("stale", isStale);
  document.title = `${isStale ? "Stale" : headline} · Anser`;
  byId("stale").hidden = !isStale;
  show(
    "stale-reason",
    `${failure || "Waiting for the node."} ${age}Retrying; every other node has a console too.`,
  );
  show("freshness", isStale ? badge("bad", "Stale") : state ? badge("good", "Live") : "Connecting");
}

/**
 * @param {State} next
 * @returns {void}
 */
function accept(next) {
  // The document's format belongs to the release that served this script.
  if (state && state.version !== next.version) return location.reload();
  state = next;
  render();
  [receivedAt, failure] = [Date.now(), ""];
}

/** @returns {Promise<void>} */
async function poll() {
  if (isPolling || document.hidden) return;
  isPolling = true;
  let problem = "The node is not responding.";
  try {
    const response = await fetch("console/state", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    problem = `The node's response (HTTP ${response.status}) cannot be shown.`;
    if (!response.ok) throw new Error(problem);
    accept(await response.json());
  } catch (error) {
    if (failure !== problem) console.warn(error);
    failure = problem;
  } finally {
    isPolling = false;
    renderFreshness();
  }
}

document.addEventListener("click", ({ target }) => {
  const { member, expand } = (target instanceof Element && target.closest("button")?.dataset) || {};
  if (member) selectedName = member === selectedName ? undefined : member;
  if (expand && !expanded.delete(expand)) expanded.add(expand);
  if (member || expand) render();
});
document.addEventListener("input", render);
document.addEventListener("visibilitychange", poll);
setInterval(poll, POLL_MS);
setInterval(renderFreshness, 1000);
poll();
