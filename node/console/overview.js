// The summary of conditions that need attention, and the progress of rebalancing.

/** @import { Cluster, Condition, DeadMember, Member, Risk, State } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, figures, html } from "./dom.js";
import { duration, names, NONE, number, plural, sum } from "./format.js";

/** @typedef {{tone: "bad" | "warn" | "busy", title: string, detail: string}} Finding */

/** The thresholds of the node's lag warning, and of the stall report of `anser cluster`. */
const LAG_SECONDS_MAX = 60, STALL_SECONDS = 20;
const CERTIFICATE_SECONDS_MIN = 14 * 86400;
/** How long a refusal, or a write to a nearly full collection, is listed. */
const RECENT_SECONDS = 900;
/** The most dead members, blockers and clock skews that are listed. */
const LINES_MAX = 5;
/** A longer line names too many members to be read. */
const LINE_CHARACTERS_MAX = 600;

/**
 * Shows the parts between backticks as commands.
 * @type {(text: string) => Child[]}
 */
const withCommands = (text) =>
  text.split("`").map((part, index) => index % 2 ? html("code", {}, part) : part);

/**
 * Cuts a long line before its commands, since part of one would do something else.
 * @type {(line: string) => string}
 */
const shortened = (line) =>
  line.length > LINE_CHARACTERS_MAX
    ? `${line.slice(0, LINE_CHARACTERS_MAX / 3).split("`")[0]}…; see \`anser cluster status\``
    : line;

/** @type {(lines: string[]) => string[]} */
const firstLines = (lines) =>
  lines.length > LINES_MAX
    ? [...lines.slice(0, LINES_MAX), `${lines.length - LINES_MAX} more; see \`anser cluster status\``]
    : lines;

/** @type {(condition: unknown, tone: Finding["tone"], title: string, detail: string) => Finding[]} */
const when = (condition, tone, title, detail) => condition ? [{ tone, title, detail }] : [];

/**
 * The problems that running members report.
 * @param {Member[]} members
 * @returns {Finding[]}
 */
function memberFindings(members) {
  /** @type {(key: keyof Condition, tone: Finding["tone"], one: string, many: string, detail: string) => Finding[]} */
  const having = (key, tone, one, many, detail) => {
    const all = members.filter((member) => member.condition?.[key]).map((member) => member.name);
    return all.length === 1
      ? [{ tone, title: `${all[0]} ${one}`, detail }]
      : when(all.length, tone, `${number(all.length)} members ${many}`, `${names(all)}. ${detail}`);
  };
  const rebuilding = sum(members.map((member) => member.condition?.rebuilding ?? 0));
  return [
    ...having(
      "lost",
      "bad",
      "has lost data",
      "have lost data",
      "No other replica exists; see `anser cluster accept-loss`.",
    ),
    ...having(
      "is_not_serving",
      "warn",
      "is not serving",
      "are not serving",
      "A shard is starting or has failed, or the data directory is stale. The member's `/ready` gives the reason.",
    ),
    ...having(
      "is_disk_full",
      "warn",
      "has a full disk",
      "have full disks",
      "A full or read-only disk accepts no writes and no replicas. Free space, or lower the member's share with `anser cluster weight`.",
    ),
    ...having(
      "rebuilding",
      "warn",
      "is rebuilding",
      "are rebuilding",
      `${plural(rebuilding, "replica")} left to read from other members.`,
    ),
  ];
}

/**
 * A risk that needs no action is left to the table of members.
 * @param {Risk} risk
 * @returns {Finding[]}
 */
function riskFindings({ kind, severity, message }) {
  const title = {
    site_down: "A data centre is down",
    needless_voting_majority: "Ring changes depend on one data centre",
    damage: "A replica refuses damaged keys",
    quarantine: "A data directory is quarantined",
    stuck_holes: "Corrupt keys wait for sources",
    lost_pages: "A large collection has lost pages",
    corruption: "Corruption was found",
    scrub_overdue: "Scrubbing is overdue",
    scrub_age: "Scrubbing",
    gc_paused: "Tombstone GC is paused",
    certificate_expiry: "Certificates need renewal",
    ca_expiry: "A CA needs rotation",
    certificate_refused: "Certificate files are unusable",
    partial_cut: "Some members cannot reach each other",
  }[kind];
  return when(severity !== "info", severity === "critical" ? "bad" : "warn", title, message);
}

/**
 * @param {number | null} endsAtMs
 * @returns {Finding[]}
 */
function maintenanceFindings(endsAtMs) {
  if (endsAtMs === null) return [];
  const end = new Date(endsAtMs).toLocaleString();
  return when(true, "busy", "Maintenance", `No member is replaced or removed automatically until ${end}.`);
}

/** @type {(dead: DeadMember) => string} */
const downtime = ({ since_ms, seconds, healing }) =>
  `Since at least ${new Date(since_ms).toLocaleString()} (${duration(seconds)}); ${healing}.`;

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function deadMemberFindings({ members, dead_members: dead }) {
  const cutOff = 2 * dead.length >= members.length ? " This node may instead be cut off from them." : "";
  const up = `Members up: ${number(members.length - dead.length)} of ${number(members.length)}.${cutOff}`;
  const all = `${names(dead.map((member) => member.name))}. ${up}`;
  return [
    ...when(dead.length > 1, "warn", `${number(dead.length)} members are down`, all),
    ...dead.slice(0, LINES_MAX).flatMap((member) =>
      when(true, "warn", `${member.name} is down`, `${downtime(member)}${dead.length > 1 ? "" : ` ${up}`}`)
    ),
  ];
}

/**
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
function clusterFindings(cluster) {
  const { members, health, moves, blockers, clock_skews, risks } = cluster;
  const suspect = members.filter((member) => member.state === "suspect").map((member) => member.name);
  const { o = 0, q = 0, u = 0 } = health;
  return [
    ...risks.filter((risk) => risk.kind === "site_down").flatMap(riskFindings),
    ...when(o, "bad", `${plural(o, "partition")} with no replica up`, "Their stored data cannot be read."),
    ...when(
      q,
      "bad",
      `${plural(q, "partition")} without a quorum`,
      "No majority of their replicas is up. Requests succeed only at lower or local levels, or through fallback nodes.",
    ),
    ...deadMemberFindings(cluster),
    ...memberFindings(members),
    ...when(
      u,
      "warn",
      `${plural(u, "partition")} under-replicated`,
      "They have fewer replicas up than planned.",
    ),
    ...when(suspect.length, "warn", `${plural(suspect.length, "member")} suspect`, `${names(suspect)}.`),
    ...firstLines(blockers).flatMap((line) => when(true, "warn", "Blocked", shortened(line))),
    ...firstLines(clock_skews).flatMap((line) => when(true, "warn", "Clock skew", line)),
    ...when(moves, "busy", "Rebalancing", `${plural(moves?.left ?? 0, "replica")} left to move.`),
    ...maintenanceFindings(cluster.maintenance_ends_at_ms),
    ...risks.filter((risk) => risk.kind !== "site_down").flatMap(riskFindings),
  ];
}

/**
 * @param {State} state
 * @returns {Finding[]}
 */
function nodeFindings({ not_ready, serves, actors, totals, view }) {
  const members = view.cluster?.members ?? [];
  const lagging = members.filter((member) =>
    member.state !== "dead" && member.lag_seconds >= LAG_SECONDS_MAX
  );
  const hints = sum(members.map((member) => member.hints));
  const panicked = [
    ...new Set(actors.filter((actor) => actor.last_panic !== null).map((actor) => actor.actor)),
  ];
  const validity = (totals.certificate_expiry_seconds ?? Infinity) - Date.now() / 1000;
  return [
    ...when(
      not_ready,
      serves ? "warn" : "bad",
      serves ? "This node is not ready" : "This node is not serving",
      not_ready ?? "",
    ),
    ...when(
      lagging.length,
      "warn",
      "Replication lag is high",
      `This node may lack writes of ${names(lagging.map((member) => member.name))}.`,
    ),
    ...when(panicked.length, "warn", "An actor has panicked", `${names(panicked)}; see Actors below.`),
    ...when(
      validity > 0 && validity < CERTIFICATE_SECONDS_MIN,
      "warn",
      "This node's certificate expires soon",
      `Renew it within ${duration(validity)}.`,
    ),
    ...when(hints, "busy", "Hinted handoff is pending", `This node holds ${plural(hints, "hint")}.`),
  ];
}

/**
 * The problems that applications may not report themselves.
 * @param {State} state
 * @returns {Finding[]}
 */
function applicationFindings({ refusals, totals }) {
  /** @type {(seconds: number) => number} */
  const age = (seconds) => Math.max(0, Math.round(Date.now() / 1000 - seconds));
  return [
    ...refusals.flatMap(({ reason, remedy, count, last_seconds }) =>
      when(
        age(last_seconds) < RECENT_SECONDS,
        "warn",
        `${plural(count, "Redis command")} refused: ${reason.replace("_", " ")}`,
        `The last was ${duration(age(last_seconds))} ago. ${remedy}`,
      )
    ),
    ...when(
      age(totals.collection_last_warning_seconds ?? 0) < RECENT_SECONDS,
      "warn",
      "A collection is close to its size limit",
      "Additions will be refused beyond it. This node's log names the key.",
    ),
  ];
}

/**
 * @param {State} state
 * @returns {{headline: string, element: Element}}
 */
export function summary(state) {
  const { cluster } = state.view;
  const all = [
    ...(cluster ? clusterFindings(cluster) : []),
    ...nodeFindings(state),
    ...applicationFindings(state),
  ];
  const findings = ["bad", "warn", "busy"].flatMap((tone) => all.filter((finding) => finding.tone === tone));
  const { tone, title, detail } = findings[0] ?? {
    tone: "good",
    title: "Healthy",
    detail: "Every member is up, no replica has to move, and this node is ready.",
  };
  const others = findings.slice(1).map(({ tone, title, detail }) =>
    html("li", {}, badge(tone, title), " ", html("span", {}, ...withCommands(detail)))
  );
  const element = html(
    "section",
    { class: `card summary ${tone}` },
    html("p", {}, html("strong", {}, title), " ", html("span", {}, ...withCommands(detail))),
    others.length > 0 && html("ul", {}, ...others),
  );
  return { headline: title, element };
}

/**
 * @param {Cluster} cluster
 * @returns {Child}
 */
export function rebalancing({ moves, members, blockers }) {
  if (!moves) return false;
  const isStalled = moves.idle_seconds >= STALL_SECONDS;
  const isBlocked = blockers.length > 0 ||
    members.some((member) => member.incoming > 0 && member.condition?.is_disk_full);
  const estimate = moves.seconds_left === null
    ? "not yet known"
    : `about ${duration(Math.ceil(moves.seconds_left))}`;
  /** @type {(direction: "incoming" | "outgoing") => string} */
  const involved = (direction) =>
    names(members.filter((member) => member[direction] > 0).map((member) => member.name)) || NONE;
  return html(
    "section",
    { class: `card moves ${isBlocked ? "warn" : "busy"}` },
    html("h3", {}, "Rebalancing ", html("small", {}, "progress since this node saw it begin")),
    html("progress", { max: moves.total, value: moves.total - moves.left, "aria-label": "Replicas moved" }),
    figures([
      ["Replicas moved", `${number(moves.total - moves.left)} of ${number(moves.total)}`],
      ["In flight", number(moves.in_flight)],
      ["Time left", isBlocked ? badge("warn", "blocked, see above") : estimate],
      ["From", involved("outgoing")],
      ["To", involved("incoming")],
    ]),
    isStalled && !isBlocked && html(
      "p",
      { class: "note" },
      `No move has finished for ${duration(moves.idle_seconds)}. Large replicas take time.`,
    ),
  );
}
