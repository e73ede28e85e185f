// Formats numbers, durations and states for display.

/** @import { Health, Member } from "./state.d.ts" */

/** Stands for a figure that is unknown or does not apply. */
export const NONE = "–";
/** Longer lists of names are cut. */
const NAMES_MAX = 4;

const PRECISE = new Intl.NumberFormat("en", { maximumSignificantDigits: 2, useGrouping: false });
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const COLLATOR = new Intl.Collator("en", { numeric: true });

/**
 * The states of a partition, from best to worst.
 * @type {{letter: Health, tone: string, label: string}[]}
 */
export const HEALTHS = [
  { letter: "r", tone: "good", label: "Fully replicated" },
  { letter: "m", tone: "busy", label: "Moving" },
  { letter: "u", tone: "warn", label: "Under-replicated" },
  { letter: "q", tone: "bad", label: "No quorum" },
  { letter: "o", tone: "lost", label: "No replica up" },
];

/** @type {Record<Member["state"], string>} */
export const STATE_TONES = { alive: "good", suspect: "warn", dead: "bad" };

/** @type {(value: number | undefined) => string} */
export const number = (value) => value === undefined ? NONE : (value < 10 ? PRECISE : WHOLE).format(value);

/** @type {(count: number, noun: string) => string} */
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @type {(values: number[]) => number} */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @type {(a: {name: string}, b: {name: string}) => number} */
export const byName = (a, b) => COLLATOR.compare(a.name, b.name);

/**
 * @param {string[]} all
 * @returns {string}
 */
export function names(all) {
  const shown = [...all].sort(COLLATOR.compare).slice(0, NAMES_MAX).join(", ");
  return all.length > NAMES_MAX ? `${shown} and ${all.length - NAMES_MAX} more` : shown;
}

/**
 * @param {number | undefined} value
 * @returns {string}
 */
export function bytes(value) {
  if (value === undefined) return NONE;
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), 5);
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/**
 * @param {number | null | undefined} seconds
 * @returns {string}
 */
export function duration(seconds) {
  if (seconds === null || seconds === undefined) return NONE;
  if (seconds > 0 && seconds < 1) return `${number(seconds * 1000)} ms`;
  if (seconds < 120) return `${number(seconds)} s`;
  if (seconds < 2 * 3600) return `${number(seconds / 60)} min`;
  if (seconds < 2 * 86400) return `${number(seconds / 3600)} h`;
  return `${number(seconds / 86400)} days`;
}

/**
 * A member's liveness, its worst problem, and its part in a topology change.
 * @param {Member} member
 * @returns {{tone: string, label: string}}
 */
export function memberStatus(member) {
  const joins = member.incoming > 0 && member.state !== "dead" ? "receiving" : "";
  const drains = member.replicas > 0 ? "draining" : "drained";
  const change = { serving: joins, drained: drains, leaving: "leaving", replaced: "replaced" }[member.role];
  const { lost, is_not_serving, is_disk_full, rebuilding } = member.condition ?? {};
  const problem = lost && "lost data" || is_not_serving && "not serving" || is_disk_full && "disk full" ||
    rebuilding && "rebuilding";
  if (problem) {
    return {
      tone: "warn",
      label: [member.state === "suspect" && "suspect", problem, change].filter(Boolean).join(", "),
    };
  }
  if (member.state === "alive" && change) return { tone: "busy", label: change };
  return { tone: STATE_TONES[member.state], label: change ? `${member.state}, ${change}` : member.state };
}
