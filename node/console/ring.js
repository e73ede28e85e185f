// The picture of the ring, and the data centres with their members.

/** @import { Cluster, HealthCounts, Member, WanLink } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, html, svg } from "./dom.js";
import { byName, bytes, duration, HEALTHS, memberStatus, number, plural, sum } from "./format.js";

/** With more members, each is drawn as a small square. */
const TILES_MAX = 24;
/** With more data centres, the ring has no track for each. */
const TRACKS_MAX = 4;
/** The part of the circle that a track covers. The opening at the top holds the tracks' labels. */
const SWEEP = 0.88;
/** The least part of a track that a state gets, so that a single partition among thousands is visible. */
const SHARE_MIN = 1 / 500;
/** The radii of the outer track, and the width of an inner one with its gap. */
const OUTER = 148, INNER = 124, TRACK = 15;

/**
 * A part of a track, between two fractions of its length.
 * @param {number} from
 * @param {number} to
 * @param {number} inner
 * @param {number} outer
 * @returns {string}
 */
function arc(from, to, inner, outer) {
  /** @type {(radius: number, fraction: number) => string} */
  const point = (radius, fraction) => {
    const angle = ((1 - SWEEP) / 2 + SWEEP * fraction) * 2 * Math.PI;
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
  };
  const large = SWEEP * (to - from) > 0.5 ? 1 : 0;
  return `M${point(inner, from)}L${point(outer, from)}A${outer} ${outer} 0 ${large} 1 ${point(outer, to)}` +
    `L${point(inner, to)}A${inner} ${inner} 0 ${large} 0 ${point(inner, from)}Z`;
}

/**
 * One track of the ring. Its states run clockwise from the worst, in proportion to their counts.
 *
 * Partitions are not drawn in their order: there are too many for an arc each, and an arc that shows the
 * worst of several overstates every problem.
 * @param {HealthCounts} counts
 * @param {number} partitions Those that `counts` omits are grey.
 * @param {number} inner
 * @param {number} outer
 * @returns {Element[]}
 */
function track(counts, partitions, inner, outer) {
  const states = HEALTHS.map(({ letter, tone }) => ({ tone, count: counts[letter] ?? 0 })).reverse();
  states.push({ tone: "absent", count: partitions - sum(states.map(({ count }) => count)) });
  const shares = states
    .filter(({ count }) => count > 0)
    .map(({ tone, count }) => ({ tone, share: Math.max(count / partitions, SHARE_MIN) }));
  const total = sum(shares.map(({ share }) => share));
  let end = 0;
  return shares.map(({ tone, share }) => {
    const start = end;
    end += share / total;
    return svg("path", { class: tone, d: arc(start, end, inner, outer) });
  });
}

/**
 * @param {Cluster} cluster
 * @param {Member | undefined} selected Only its partitions are shown.
 * @returns {Child[]}
 */
export function ring(cluster, selected) {
  /** @type {(name: string, counts: HealthCounts, inner: number, outer: number) => Element} */
  const labelled = (name, counts, inner, outer) => {
    const label = name.length > 9 ? `${name.slice(0, 3)}…${name.slice(-5)}` : name;
    return svg(
      "g",
      {},
      ...track(counts, cluster.partitions, inner, outer),
      svg("text", { class: "track", y: 5 - (inner + outer) / 2 }, label),
    );
  };
  const counts = (selected ?? cluster).health;
  const dcs = !selected && cluster.dcs.length > 1 && cluster.dcs.length <= TRACKS_MAX ? cluster.dcs : [];
  const tracks = dcs.map((dc, index) => {
    const outer = INNER - 4 - index * TRACK;
    return labelled(dc.name, dc.health, outer - TRACK + 4, outer);
  });
  const worst = HEALTHS.filter(({ letter }) => cluster.health[letter]).at(-1);
  const [figure, caption] = selected
    ? [number(selected.replicas), "replicas on the member"]
    : [number(worst && cluster.health[worst.letter]), worst?.label.toLowerCase() ?? ""];
  const legend = HEALTHS.map(({ letter, tone, label }) => {
    const count = counts[letter] ?? 0;
    return html("li", { class: count === 0 && "zero" }, badge(tone, label), html("b", {}, number(count)));
  });
  return [
    html(
      "h3",
      {},
      "Ring ",
      html("small", {}, `${plural(cluster.partitions, "partition")}, version ${cluster.ring_version}`),
    ),
    html(
      "div",
      { class: "ring" },
      svg(
        "svg",
        { viewBox: "-150 -150 300 300", role: "img", "aria-label": `The ring: ${figure} ${caption}` },
        labelled(selected?.name ?? "cluster", counts, INNER, OUTER),
        ...tracks,
        svg("text", { class: "figure", y: 6 }, figure),
        svg("text", { y: 24 }, caption),
      ),
      html("ul", {}, ...legend),
    ),
    html(
      "p",
      { class: "note" },
      "Partitions are grouped by the state of their worst keyspace. ",
      dcs.length > 0 &&
        "The counts are for the outer track; an inner one has only its data centre's replicas. ",
      "A replica that is being rebuilt is not up.",
    ),
  ];
}

/**
 * @param {Member} member
 * @param {boolean} isSelected
 * @param {boolean} isSmall
 * @returns {Element}
 */
function tile(member, isSelected, isSmall) {
  const { tone, label } = memberStatus(member);
  const title = `${member.name}, zone ${member.zone}: ${label}, ${plural(member.replicas, "replica")}`;
  const attributes = {
    class: `tile ${tone}`,
    "data-member": member.name,
    "aria-pressed": `${isSelected}`,
    title,
  };
  if (isSmall) return html("button", attributes);
  return html(
    "button",
    attributes,
    html("b", {}, member.name, member.is_self && html("small", {}, " this node")),
    badge(tone, label),
    html("small", {}, plural(member.replicas, "replica")),
  );
}

/**
 * @param {Cluster} cluster
 * @param {WanLink[]} links
 * @param {Member | undefined} selected
 * @returns {Child[]}
 */
export function dataCentres(cluster, links, selected) {
  const isSmall = cluster.members.length > TILES_MAX;
  const boxes = cluster.dcs.map(({ name }) => {
    const members = cluster.members.filter((member) => member.dc === name).sort(byName);
    // Squares have no names. Grouped by zone, they show a zone's failure as a block.
    if (isSmall) members.sort((a, b) => byName({ name: a.zone }, { name: b.zone }));
    const up = members.filter((member) => member.state !== "dead").length;
    const voters = members.filter((member) => member.is_voter).length;
    const link = links.find((link) => link.dc === name);
    const tone = up === members.length ? "good" : up === 0 ? "bad" : "warn";
    return html(
      "div",
      { class: `dc ${tone}` },
      html(
        "h4",
        {},
        name,
        badge(tone, `${up} of ${members.length} up`),
        html("small", {}, plural(voters, "voter")),
      ),
      html(
        "div",
        { class: isSmall ? "squares" : "tiles" },
        ...members.map((member) => tile(member, member === selected, isSmall)),
      ),
      link !== undefined && html(
        "p",
        { class: "note" },
        `This node lags ${duration(link.lag_seconds)} behind ${name}, sends `,
        `${bytes(link.sent_bytes_per_second)}/s and receives ${bytes(link.received_bytes_per_second)}/s.`,
      ),
    );
  });
  const hint = selected
    ? `The ring shows the partitions of ${selected.name} (${
      memberStatus(selected).label
    }). Select it again to see all.`
    : "Select a member to see its partitions on the ring.";
  return [html("h3", {}, "Data centres"), ...boxes, html("p", { class: "note" }, hint)];
}
