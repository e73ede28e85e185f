// The document at `/console/state`, which `node/server/src/http/console` and `node/server/src/runtime/status/console` build.

/** Absent, replicated, moving, under-replicated, without a quorum, or offline. */
export type Health = "-" | "r" | "m" | "u" | "q" | "o";
export type HealthCounts = Partial<Record<Health, number>>;

/** One round of the whole cluster. Rates are per second. The latencies are `null` without requests. */
export type Point = [
  age_seconds: number,
  requests: number,
  errors: number,
  p50_us: number | null,
  p99_us: number | null,
];

export interface State {
  version: string;
  uptime_seconds: number;
  /** The reason that `/ready` gives. */
  not_ready: string | null;
  serves: boolean;
  /** Metrics of this node, without the prefix `anser_`. */
  totals: Record<string, number>;
  refusals: Refusal[];
  actors: Actor[];
  view: {
    node: string;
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
  /** Only the replicas within each data centre count for its `health`. */
  dcs: { name: string; health: HealthCounts }[];
  traffic: Traffic;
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

export interface Traffic {
  /** False while a member may run the previous release. The figures are then those of this node. */
  is_exchanged: boolean;
  round_seconds: number;
  /** `null` until a collector has answered. */
  now: {
    /** The number of members in the sums. */
    reporting: number;
    total: Point;
    operations: { name: string; requests: number; p99_us: number | null }[];
  } | null;
  /** At most an hour, oldest first. */
  history: Point[];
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
  /** The partitions of which it holds a replica. */
  health: HealthCounts;
  /** `null` if it has not connected since this node started. */
  release: string | null;
  /** `null` without a recent report. */
  usage: MemberUsage | null;
  hints: number;
  lag_seconds: number;
  /** `null` if the member shares no partition with this node. */
  compared_seconds: number | null;
  rtt_seconds: number | null;
}

/** Rates are per second. */
export interface MemberUsage {
  requests: number;
  errors: number;
  cpu_cores: number | null;
  cores: number;
  resident_bytes: number | null;
  memory_target_bytes: number;
  stored_bytes: number;
  disk_free_bytes: number;
  /** 0 if it is unknown. */
  disk_size_bytes: number;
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
  /** The sums over the reporting members; `null` until they arrive. Requests are per second. */
  usage: { bytes: number; requests: number } | null;
}

export interface Moves {
  left: number;
  total: number;
  in_flight: number;
  idle_seconds: number;
  seconds_left: number | null;
}
