// The tables of members, keyspaces, events and actors.

/** @import { Actor, Cluster, ClusterEvent, Keyspace, Member, MemberUsage } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, html } from "./dom.js";
import { byName, bytes, duration, HEALTHS, memberStatus, NONE, number, plural } from "./format.js";

/**
 * A heading, the function that gives a row's cell, and the cells' class.
 * @template Row
 * @typedef {[string, (row: Row) => Child, string?]} Column
 */

/** @typedef {{filter: string, isExpanded: boolean}} Options */

/** The rows shown until a table is expanded. */
const ROWS_MAX = 20;
/** The use of a disk or of the CPUs is highlighted beyond this part. Caches may fill the memory target. */
const HIGH_USE = 0.9;
/** Longer panic messages are cut. */
const PANIC_CHARACTERS_MAX = 2000;

/**
 * @template Row
 * @param {string} id
 * @param {[string, Column<Row>[]][]} groups Columns under a heading that names the scope of their figures.
 * @param {Row[]} rows
 * @param {boolean} isExpanded
 * @returns {Child[]}
 */
function table(id, groups, rows, isExpanded) {
  const columns = groups.flatMap(([, columns], group) =>
    columns.map(([heading, cell, style = ""], index) => {
      return { heading, cell, style: group > 0 && index === 0 ? `${style} divided` : style };
    })
  );
  const scopes = groups.map(([scope, columns], group) =>
    html("th", { colspan: columns.length, class: group > 0 && "divided" }, scope)
  );
  const head = html(
    "thead",
    {},
    groups.length > 1 && html("tr", { class: "scopes" }, ...scopes),
    html("tr", {}, ...columns.map(({ heading, style }) => html("th", { class: style }, heading))),
  );
  const body = (isExpanded ? rows : rows.slice(0, ROWS_MAX)).map((row) =>
    html("tr", {}, ...columns.map(({ cell, style }) => html("td", { class: style }, cell(row))))
  );
  const toggle = isExpanded ? `Show only the first ${ROWS_MAX}` : `Show all ${number(rows.length)}`;
  return [
    html("div", { class: "scroll", tabindex: 0 }, html("table", {}, head, html("tbody", {}, ...body))),
    rows.length === 0 && html("p", { class: "note" }, "Nothing matches."),
    rows.length > ROWS_MAX && html("button", { class: "more", "data-expand": id }, toggle),
  ];
}

/** @type {(filter: string, fields: string[]) => boolean} */
const matches = (filter, fields) =>
  filter.toLowerCase().split(/\s+/).every((word) =>
    fields.some((field) => field.toLowerCase().includes(word))
  );

/** @type {(first: Child, second: string) => Child} */
const stacked = (first, second) => html("div", { class: "stacked" }, first, html("small", {}, second));

/** @type {(member: Member) => Child} */
function identity({ name, is_self, address }) {
  return stacked(html("b", {}, name, is_self && html("small", {}, " this node")), address ?? NONE);
}

/** @type {(member: Member) => Child} */
function corruption({ corruption }) {
  if (!corruption) return NONE;
  const { holes, stuck_partitions, found, repaired } = corruption;
  const counts = `${number(found)} found, ${number(repaired)} repaired`;
  return holes > 0
    ? badge(stuck_partitions > 0 ? "bad" : "warn", `${counts}, ${number(holes)} open`)
    : counts;
}

/** @type {(keyspace: Keyspace) => string} */
const liveReplicas = ({ live_replicas }) =>
  (live_replicas ?? []).flatMap((partitions, live) =>
    partitions > 0 ? [`${number(partitions)} with ${live}`] : []
  )
    .join(", ") || NONE;

/**
 * The members that match the filter, with those that need attention first.
 * @param {Cluster} cluster
 * @param {string} filter
 * @returns {Member[]}
 */
function memberRows(cluster, filter) {
  /** @type {(member: Member) => number} */
  const rank = (member) => ["bad", "warn", "busy", "good"].indexOf(memberStatus(member).tone);
  /** @type {(member: Member) => string[]} */
  const fields = (one) => [one.name, one.dc, one.zone, one.address ?? "", one.state, memberStatus(one).label];
  return cluster.members
    .filter((one) => matches(filter, fields(one)))
    .sort((a, b) => rank(a) - rank(b) || byName(a, b));
}

/**
 * A figure above a bar.
 * @param {number} share The part of the bar that is filled.
 * @param {number} high The share beyond which it is highlighted.
 * @param {string} figure
 * @param {string} note
 * @returns {Child}
 */
const gauge = (share, high, figure, note) =>
  html(
    "div",
    { class: `gauge ${share > high ? "warn" : "busy"}` },
    `${figure} `,
    html("small", {}, note),
    html("progress", { value: share, "aria-hidden": "true" }),
  );

/** @type {(usage: MemberUsage) => Child} */
const cpu = ({ cpu_cores: used, cores }) =>
  used === null ? NONE : gauge(used / cores, HIGH_USE, used.toFixed(2), `of ${plural(cores, "core")}`);

/** @type {(usage: MemberUsage) => Child} */
const memory = ({ resident_bytes: used, memory_target_bytes: target }) =>
  used === null ? NONE : gauge(used / target, 1, bytes(used), `of a target of ${bytes(target)}`);

/** @type {(usage: MemberUsage) => Child} */
const disk = ({ disk_free_bytes: free, disk_size_bytes: size }) =>
  size === 0 ? NONE : gauge(1 - free / size, HIGH_USE, `${bytes(free)} free`, `of ${bytes(size)}`);

/**
 * The members' own reports.
 * @param {Cluster} cluster
 * @param {Options} options
 * @returns {Child[]}
 */
export function resources(cluster, { filter, isExpanded }) {
  /** @type {(cell: (usage: MemberUsage) => Child) => (member: Member) => Child} */
  const reported = (cell) => (member) => member.usage ? cell(member.usage) : NONE;
  /** @type {Column<Member>[]} */
  const columns = [
    ["Node", (one) => html("b", {}, one.name, one.is_self && html("small", {}, " this node"))],
    ["State", (one) => badge(memberStatus(one).tone, memberStatus(one).label)],
    ["Version", (one) => one.release ?? NONE],
    ["Requests/s", reported((usage) => number(usage.requests)), "number"],
    ["Errors/s", reported((usage) => number(usage.errors)), "number"],
    ["Data", reported((usage) => bytes(usage.stored_bytes)), "number"],
    ["Disk", reported(disk)],
    ["CPU", reported(cpu)],
    ["Memory", reported(memory)],
  ];
  return table("members", [["", columns]], memberRows(cluster, filter), isExpanded);
}

/**
 * The members' places in the ring, and this node's links to them.
 * @param {Cluster} cluster
 * @param {Options} options
 * @returns {Child[]}
 */
export function members(cluster, { filter, isExpanded }) {
  const rows = memberRows(cluster, filter);
  /** @type {(member: Member) => string} */
  const moving = ({ incoming, outgoing }) =>
    [incoming && `+${number(incoming)}`, outgoing && `−${number(outgoing)}`].filter(Boolean).join(" ") ||
    NONE;
  /** @type {(cell: (member: Member) => string) => (member: Member) => string} */
  const ofPeer = (cell) => (member) => member.is_self ? NONE : cell(member);
  /** @type {Column<Member>[]} */
  const ring = [
    ["Node and address", identity, "identity"],
    ["State", (one) => badge(memberStatus(one).tone, memberStatus(one).label), "phrase"],
    ["Data centre and zone", (one) => stacked(one.dc, one.zone), "location"],
    ["Voter", (one) => one.is_voter ? "yes" : NONE],
    ["Weight", (one) => number(one.weight), "number"],
    ["Replicas", (one) => number(one.replicas), "number"],
    ["To move", moving, "number"],
    ["Corruption", corruption, "phrase"],
    [
      "Last scrub",
      (one) => one.scrub_seconds === null ? NONE : `${duration(one.scrub_seconds)} ago`,
      "number",
    ],
  ];
  /** @type {Column<Member>[]} */
  const own = [
    ["Round trip", ofPeer((one) => one.state === "dead" ? NONE : duration(one.rtt_seconds)), "number"],
    ["Hints", ofPeer((one) => number(one.hints)), "number"],
    ["Lag", ofPeer((one) => one.compared_seconds === null ? NONE : duration(one.lag_seconds)), "number"],
    [
      "Compared",
      ofPeer((one) => one.compared_seconds === null ? NONE : `${duration(one.compared_seconds)} ago`),
      "number",
    ],
  ];
  return table("members", [["Cluster", ring], ["Between this node and the member", own]], rows, isExpanded);
}

/**
 * Lists the keyspaces that need attention first.
 * @param {Cluster} cluster
 * @param {Options} options
 * @returns {Child[]}
 */
export function keyspaces(cluster, { filter, isExpanded }) {
  /** @type {(keyspace: Keyspace) => string} */
  const mode = (keyspace) => keyspace.is_linearizable ? "linearizable" : "available";
  /** @type {(keyspace: Keyspace) => number} */
  const worst = (keyspace) =>
    Math.max(...HEALTHS.map(({ letter }, rank) => keyspace.health?.[letter] ? rank : -1));
  /** @type {(keyspace: Keyspace) => Child} */
  const health = (keyspace) => {
    const state = HEALTHS[worst(keyspace)];
    return state ? badge(state.tone, `${state.label}: ${number(keyspace.health?.[state.letter])}`) : NONE;
  };
  const rows = cluster.keyspaces
    .filter((one) => matches(filter, [one.name, mode(one)]))
    .sort((a, b) => worst(b) - worst(a) || byName(a, b));
  /** @type {Column<Keyspace>[]} */
  const columns = [
    ["Keyspace", (one) => html("b", {}, one.name)],
    ["Size", (one) => bytes(one.usage?.bytes), "number"],
    ["Requests/s", (one) => number(one.usage?.requests), "number"],
    ["Partitions", health],
    ["By live replicas", liveReplicas],
    ["Mode", mode],
    ["Replicas", (one) => one.replicas],
    ["Read", (one) => one.read],
    ["Write", (one) => one.write],
    ["Quorum", (one) => one.quorum],
    ["Conflicts", (one) => one.is_linearizable ? NONE : one.conflicts],
    ["Durability", (one) => one.durability],
    ["TTL", (one) => one.ttl_ms === null ? NONE : duration(one.ttl_ms / 1000), "number"],
    ["Feed", (one) => one.feed_ms === null ? NONE : duration(one.feed_ms / 1000), "number"],
    ["Options", (one) => Object.entries(one.options).map((option) => option.join("=")).join(" ") || NONE],
  ];
  return [
    ...table("keyspaces", [["", columns]], rows, isExpanded),
    html(
      "p",
      { class: "note" },
      "A size counts the replicas on the disks of the members that report. Recent writes count once they are flushed.",
    ),
  ];
}

/**
 * @param {ClusterEvent[]} all
 * @param {boolean} isExpanded
 * @returns {Child[]}
 */
export function events(all, isExpanded) {
  if (all.length === 0) return [html("p", { class: "note" }, "No change is on record yet.")];
  /** @type {Column<ClusterEvent>[]} */
  const columns = [
    ["Time", (one) => new Date(one.at_ms).toLocaleString()],
    ["Ring version", (one) => number(one.ring_version), "number"],
    ["By", (one) => one.by],
    ["Change", (one) => html("samp", {}, one.description), "wide"],
  ];
  return table("events", [["", columns]], all, isExpanded);
}

/**
 * Lists the actors that need attention first.
 * @param {Actor[]} all
 * @param {boolean} isExpanded
 * @returns {Child[]}
 */
export function actors(all, isExpanded) {
  /** @type {(actor: Actor) => number} */
  const rank = (actor) => actor.state !== "up" ? 0 : actor.restarts > 0 ? 1 : 2;
  /** @type {Column<Actor>[]} */
  const columns = [
    ["Actor", (one) => html("b", {}, one.actor, html("small", {}, ` ${one.slot}`))],
    ["State", (one) => badge(one.state === "up" ? "good" : "bad", one.state)],
    ["Mailbox", (one) => number(one.mailbox_depth), "number"],
    ["Restarts", (one) => one.restarts > 0 ? badge("warn", number(one.restarts)) : "0", "number"],
    [
      "Last panic",
      (one) =>
        one.last_panic === null ? NONE : html("samp", {}, one.last_panic.slice(0, PANIC_CHARACTERS_MAX)),
      "wide",
    ],
  ];
  return table("actors", [["", columns]], [...all].sort((a, b) => rank(a) - rank(b)), isExpanded);
}
