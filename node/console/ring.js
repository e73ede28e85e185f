// The picture of the ring, and the data centres with their members.

/** @import { Cluster, Member, WanLink } from "./state.d.ts" */
/** @import { Child } from "./dom.js" */
import { badge, html, svg } from "./dom.js";
import { byName, bytes, duration, HEALTHS, memberStatus, number, plural } from "./format.js";

/** With more members, each is drawn as a small square. */
const TILES_MAX = 24;
/** With more data centres, the ring has no track for each. */
const TRACKS_MAX = 4;
/** The parts into which thin gaps divide each track. */
const SECTORS = 16;
/** The radii of the outer track, and the width of an inner one with its gap. */
const OUTER = 148, INNER = 124, TRACK = 15;

/**
 * One track of the ring, clockwise from the top. It has one path per colour.
 * @param {(string | undefined)[]} tones The colour of each arc.
 * @param {number} inner
 * @param {number} outer
 * @returns {Element[]}
 */
function track(tones, inner, outer) {
  /** @type {(radius: number, arc: number) => string} */
  const point = (radius, arc) => {
    // The opening at the top holds the tracks' labels.
    const angle = (0.06 + 0.88 * arc / tones.length) * 2 * Math.PI;
    return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
  };
  /** @type {Map<string, string>} */
  const paths = new Map();
  const perSector = Math.ceil(tones.length / SECTORS);
  let start = 0;
  tones.forEach((tone = "absent", arc) => {
    // Neighbours of one colour are drawn as one shape, which avoids seams.
    const endsSector = (arc + 1) % perSector === 0;
    if (!endsSector && (tones[arc + 1] ?? "absent") === tone) return;
    const end = arc + 1 - (endsSector ? perSector / 50 : 0);
    const shape =
      `M${point(inner, start)}L${point(outer, start)}A${outer} ${outer} 0 0 1 ${point(outer, end)}` +
      `L${point(inner, end)}A${inner} ${inner} 0 0 0 ${point(inner, start)}`;
    start = arc + 1;
    paths.set(tone, (paths.get(tone) ?? "") + shape);
  });
  return [...paths].map(([tone, d]) => svg("path", { class: tone, d }));
}

/** @type {(member: Member, arc: number) => boolean} */
const holds = (member, arc) => {
  const byte = parseInt(member.arcs.slice((arc >> 3) * 2, (arc >> 3) * 2 + 2), 16);
  return (byte >> (arc % 8) & 1) === 1;
};

/**
 * @param {Cluster} cluster
 * @param {Member | undefined} selected Only its partitions are coloured.
 * @returns {Child[]}
 */
export function ring(cluster, selected) {
  /** @type {(name: string, arcs: string, inner: number, outer: number, isShown: boolean) => Element[]} */
  const labelled = (name, arcs, inner, outer, isShown) => {
    const tones = [...arcs].map((letter, arc) =>
      isShown && (!selected || holds(selected, arc))
        ? HEALTHS.find((health) => health.letter === letter)?.tone
        : undefined
    );
    const label = name.length > 9 ? `${name.slice(0, 3)}…${name.slice(-5)}` : name;
    return [
      ...track(tones, inner, outer),
      svg("text", { class: "track", y: 5 - (inner + outer) / 2 }, label),
    ];
  };
  const dcs = cluster.dcs.length > 1 && cluster.dcs.length <= TRACKS_MAX ? cluster.dcs : [];
  const tracks = dcs.flatMap((dc, index) => {
    const outer = INNER - 4 - index * TRACK;
    return labelled(dc.name, dc.arcs, outer - TRACK + 4, outer, !selected || selected.dc === dc.name);
  });
  const worst = HEALTHS.filter(({ letter }) => cluster.health[letter]).at(-1);
  const [figure, caption] = selected
    ? [number(selected.replicas), "replicas on the member"]
    : [number(worst && cluster.health[worst.letter]), worst?.label.toLowerCase() ?? ""];
  const perArc = cluster.partitions / cluster.arcs.length;
  const legend = HEALTHS.map(({ letter, tone, label }) => {
    const count = cluster.health[letter] ?? 0;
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
        ...labelled("cluster", cluster.arcs, INNER, OUTER, true),
        ...tracks,
        svg("text", { class: "figure", y: 6 }, figure),
        svg("text", { y: 24 }, caption),
      ),
      html("ul", {}, ...legend),
    ),
    html(
      "p",
      { class: "note" },
      perArc > 1 ? `Each arc shows the worst of ${perArc} partitions. ` : "",
      "Partitions run clockwise, and count with their worst keyspace. ",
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
