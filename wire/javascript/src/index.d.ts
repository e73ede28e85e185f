// The types of the package. TypeScript does not read the JSDoc of a dependency.

/** The addresses of a cluster, and the credentials for it. */
export interface Cluster {
  /** Such as `https://n1.example.net:7480`, nearest first. */
  urls: string[];
  /** The contents of PEM files. */
  tls?: { ca?: string; cert?: string; key?: string };
  login?: { name: string; password: string };
}

/**
 * Reads a profile, by default that of the `anser` command.
 *
 * `port` is that of the HTTP API, by default 7480. The profile of `anser dev` needs none. The file `ca`
 * verifies the API's certificate, if the cluster's CA has not issued it.
 */
export function readProfile(options?: { path?: string; port?: number; ca?: string }): Cluster;

/** A pool of connections to a cluster. */
export class Client {
  /**
   * `timeoutMs` limits a node's work on one read or write, and `retryForMs` the retries.
   *
   * Without `timeoutMs`, the limit is 2 s, but an atomic batch that gets a key and then writes it waits for up
   * to five minutes, since its result may hold the only copy of the value.
   */
  constructor(cluster: Cluster, options?: { timeoutMs?: number; retryForMs?: number });
  /** Returns a handle, without a request. `resolve` merges two siblings. */
  keyspace<T>(
    name: string,
    codec: Codec<T>,
    options?: Options & { resolve?: (a: T, b: T) => T },
  ): Keyspace<T>;
  /** Closes all connections. Unfinished requests, watches and feeds throw. */
  close(): void;
}

/** Converts between the application's values and the stored bytes. */
export interface Codec<T> {
  encode: (value: T) => Uint8Array;
  decode: (stored: Uint8Array) => T;
}

export const BYTES: Codec<Uint8Array>;
export const TEXT: Codec<string>;
/** Like `JSON.parse`, it rounds integers beyond 2^53. */
// deno-lint-ignore no-explicit-any
export const JSON: Codec<any>;

/** A consistency level, such as `quorum`, or a number of replicas. */
export type Level = string | number;
export type Options = { consistency?: Level };
/** A null revision requires an absent key. A `context` that is given but undefined is an error. */
export type Guard = { context?: string; ifRevision?: string | null };
/** A `ttlMs` of `Infinity` makes the value permanent, even in a keyspace with a TTL. */
export type Expiry = { ttlMs?: number; expiresAtMs?: number };
/** In a group, the bounds apply to the rest of a key, after `{group}`. */
export type Bounds = { prefix?: string; from?: string; to?: string };
export type Operation<T> =
  & { key: string }
  & Guard
  & ({ op: "get" | "delete" } | { op: "put"; value: T } & Expiry);

/** A keyspace whose values have the type `T`. */
export interface Keyspace<T> {
  /** Returns the value, with its siblings merged, or undefined for a missing key. */
  get(key: string, options?: Options): Promise<T | undefined>;
  /** Returns the siblings of a key, with its context, revision and expiry. */
  read(key: string, options?: Options): Promise<Entry<T>>;
  /** Writes a value. `ifRevision` makes it a compare-and-set. */
  put(key: string, value: T, options?: Options & Guard & Expiry): Promise<Written>;
  /** Deletes a key, or only the versions in `context`. The key need not exist. */
  delete(key: string, options?: Options & Guard): Promise<Written>;
  /**
   * Writes and returns `change(value)`. Without `ttlMs`, the key keeps its expiry.
   *
   * In a linearizable keyspace it is atomic. `change` runs again after another write there, and in any
   * keyspace if the value has expired meanwhile.
   */
  update(
    key: string,
    change: (value: T | undefined) => T | Promise<T>,
    options?: Options & { ttlMs?: number },
  ): Promise<T>;
  /** Returns the result or the error of each operation. An atomic batch fails as a whole instead. */
  batch(
    operations: Operation<T>[],
    options?: Options & { atomic?: boolean },
  ): Promise<(Entry<T> | Written | AnserError)[]>;
  /** Yields the keys of a group in order, or without a group those of the keyspace in hash order. */
  range(
    group?: string,
    options?: Options & Bounds & { reverse?: boolean; pageSize?: number },
  ): AsyncGenerator<Entry<T>, void>;
  /** Yields the state of a key, and then its latest state after each change or failover. */
  watch(key: string, options?: Options & { signal?: AbortSignal }): AsyncGenerator<Entry<T>, void>;
  /** Yields the keys of a group, and then each one that changes or is removed. */
  watchRange(
    group: string,
    options?: Options & Bounds & { signal?: AbortSignal },
  ): AsyncGenerator<Entry<T>, void>;
  /**
   * Yields the batches of the change feed without end.
   *
   * The cursor `now` omits all writes before the first batch, which is requested by the first iteration.
   */
  feed(
    options?: Options & { cursor?: string | null; part?: string; signal?: AbortSignal },
  ): AsyncGenerator<FeedBatch<T>, void>;
}

/** The state of a key. Values are decoded on access, so a malformed one does not end an iteration. */
export class Entry<T> {
  /** Only the client creates entries. */
  constructor(...internal: never[]);
  readonly key: string;
  /** The exact key, if it is not UTF-8. */
  readonly keyBase64: string | undefined;
  readonly found: boolean;
  /** The merged siblings, or undefined for a missing key. Throws `Conflict` if that needs a resolver. */
  readonly value: T | undefined;
  readonly siblings: T[];
  /** The stored bytes of each sibling. */
  readonly versions: Uint8Array[];
  /**
   * A write with this context supersedes these versions. Ranges, their watches and feeds have none, nor have
   * batches in a linearizable keyspace: use `revision` there.
   */
  readonly context: string | undefined;
  /** Null unless the key exists in a linearizable keyspace. */
  readonly revision: string | null;
  /** The Unix time at which the last sibling expires. */
  readonly expiresAtMs: number | undefined;
  /** In a feed, the key's place in the ranges of resyncs. */
  readonly position: string | undefined;
}

/** The acknowledgement of a put or delete. */
export interface Written {
  /** Undefined after a write with `ifRevision`, or in a batch of a linearizable keyspace: use `revision` there. */
  context: string | undefined;
  /** Null except after a put in a linearizable keyspace. */
  revision: string | null;
}

/** Apply the changes, then the resyncs, and then save the cursor. */
export interface FeedBatch<T> {
  changes: Entry<T>[];
  /** Half-open ranges of positions. Their keys are deleted, except those among the changes. */
  resyncs: { from: string; to: string }[];
  cursor: string;
  caughtUp: boolean;
  outlastsRetention: boolean;
}

/** A request did not succeed. */
export class AnserError extends Error {
  constructor(message: string);
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** The cause that a node has reported, such as `unknown-keyspace`. */
  readonly type: string | undefined;
  /** After a failed condition, the key's current revision, or null if the key is absent. */
  readonly revision: string | null;
  /** The position of the operation that has failed a whole batch. */
  readonly operation: number | undefined;
  /** The node's Unix time, if it has refused the time of the request. */
  readonly arrivedAtMs: number | undefined;
  /** Whether the key has forgotten the write's time, so that no further repeat can learn its outcome. */
  readonly isForgotten: boolean;
}
/** The request had no effect, and never will. */
export class Failed extends AnserError {}
/** No node could serve the request. It is safe to repeat later. */
export class Unavailable extends Failed {}
/** The key does not have the required revision. */
export class ConditionFailed extends Failed {}
/** The key has siblings, and its keyspace handle has no resolver. */
export class Conflict extends Failed {}
/** The write may have been applied, or may still be. */
export class UnknownOutcome extends AnserError {}
