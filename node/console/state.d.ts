// The document at `/console/state`, which `node/server/src/http/console` and `node/server/src/runtime/status/console` build.

/** Absent, replicated, moving, under-replicated, without a quorum, or offline. */
export type Health = "-" | "r" | "m" | "u" | "q" | "o";
export type HealthCounts = Partial<Record<Health, number>>;

/** Ascending upper bounds in seconds, with cumulative counts. `null` is infinity. */
export type Histogram = [number | null, number][];

export interface State {
  version: string;
  uptime_seconds: number;
  /** The reason that `/ready` gives. */
  not_ready: string | null;
  serves: boolean;
  /** Metrics of this node, without the prefix `anser_`. */
  totals: Record<string, number>;
  /** By operation. */
  latency: Record<string, Histogram>;
  refusals: Refusal[];
  actors: Actor[];
  view: {
    node: string;
    requests: Record<"ok" | "invalid" | "refused" | "unknown", number>;
    rebuilding: number;
    wan_links: WanLink[];
    cluster: Cluster | null;
  };
}

/** The commands that this node's Redis gateway has refused for one reason. */
export interface Refusal {
  reason: string;
  remedy: string;
  count: number;
  /** The Unix time of the last one. */
  last_seconds: number;
}

export interface Actor {
  actor: string;
  slot: number;
  state: "up" | "down" | "stuck";
  mailbox_depth: number;
  restarts: number;
  last_panic: string | null;
}

export interface WanLink {
  dc: string;
  lag_seconds: number;
  sent_bytes_per_second: number;
  received_bytes_per_second: number;
}

export interface Cluster {
  name: string;
  ring_version: number;
  partitions: number;
  /** Newest first. */
  events: ClusterEvent[];
  /** Unix time; `null` without a maintenance window. */
  maintenance_ends_at_ms: number | null;
  health: HealthCounts;
  /** One `Health` letter per arc of the ring. */
  arcs: string;
  dcs: { name: string; arcs: string }[];
  members: Member[];
  keyspaces: Keyspace[];
  moves: Moves | null;
  /** Sorted by name. */
  dead_members: DeadMember[];
  blockers: string[];
  clock_skews: string[];
  risks: Risk[];
}

export interface DeadMember {
  name: string;
  /** Unix time. The member may have died earlier, before this node started. */
  since_ms: number;
  seconds: number;
  /** When its replicas are re-replicated, and what an operator can do. */
  healing: string;
}

/** A change of the cluster, without the names of operators and clients. */
export interface ClusterEvent {
  at_ms: number;
  ring_version: number;
  by: string;
  description: string;
}

/** A risk that one or more members report. */
export interface Risk {
  kind:
    | "site_down"
    | "needless_voting_majority"
    | "damage"
    | "quarantine"
    | "stuck_holes"
    | "lost_pages"
    | "corruption"
    | "scrub_overdue"
    | "scrub_age"
    | "gc_paused"
    | "certificate_expiry"
    | "ca_expiry"
    | "certificate_refused"
    | "partial_cut";
  severity: "critical" | "warning" | "info";
  message: string;
}

export interface Member {
  name: string;
  dc: string;
  zone: string;
  address: string | null;
  weight: number;
  is_self: boolean;
  is_voter: boolean;
  state: "alive" | "suspect" | "dead";
  role: "serving" | "drained" | "leaving" | "replaced";
  /** `null` unless the member is up and reports a problem. */
  condition: Condition | null;
  /** `null` unless the member is up and has found corruption since it started. */
  corruption: { holes: number; stuck_partitions: number; found: number; repaired: number } | null;
  /** The age of its last scrub; `null` if it has reported none since it started. */
  scrub_seconds: number | null;
  replicas: number;
  incoming: number;
  outgoing: number;
  /** Hexadecimal bytes with one bit per arc, lowest bit first. */
  arcs: string;
  hints: number;
  lag_seconds: number;
  /** `null` if the member shares no partition with this node. */
  compared_seconds: number | null;
  rtt_seconds: number | null;
}

export interface Condition {
  is_disk_full: boolean;
  is_not_serving: boolean;
  /** Numbers of partitions. */
  rebuilding: number;
  lost: number;
}

export interface Keyspace {
  name: string;
  is_linearizable: boolean;
  replicas: string;
  read: string;
  write: string;
  quorum: string;
  conflicts: string;
  durability: string;
  ttl_ms: number | null;
  feed_ms: number | null;
  /** The options that differ from their defaults, by name. */
  options: Record<string, string>;
  health: HealthCounts | null;
  /** At index `n`, the number of partitions with `n` live replicas. */
  live_replicas: number[] | null;
  requests: number;
}

export interface Moves {
  left: number;
  total: number;
  in_flight: number;
  idle_seconds: number;
  seconds_left: number | null;
}
