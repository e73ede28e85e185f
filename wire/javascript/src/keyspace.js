// The operations on a keyspace.

import { Buffer } from "node:buffer";
import { setTimeout as sleep } from "node:timers/promises";
import { ConditionFailed, fromProblem } from "./errors.js";
import { backoff, duration } from "./retries.js";
import { Entry, JSON_CODEC } from "./values.js";
import { follow } from "./watches.js";

/** @import { AnserError } from "./errors.js" */
/** @import { Call, Nodes } from "./retries.js" */
/** @import { Codec, EntryJson, VersionJson } from "./values.js" */

/**
 * @typedef {string | number} Level A consistency level, such as `quorum`, or a number of replicas.
 * @typedef {{consistency?: Level}} Options
 * @typedef {{context?: string, ifRevision?: string | null}} Guard A null revision requires an absent key.
 * @typedef {{ttlMs?: number, expiresAtMs?: number}} Expiry
 * @typedef {{prefix?: string, from?: string, to?: string}} Bounds
 * @typedef {{context?: string, revision?: string}} Written The acknowledgement of a put or delete.
 */

/**
 * @template T
 * @typedef {{key: string} & Guard & ({op: "get" | "delete"} | {op: "put", value: T} & Expiry)} Operation
 */

/**
 * Apply the changes, then the resyncs, and then save the cursor.
 * @template T
 * @typedef {object} FeedBatch
 * @property {Entry<T>[]} changes
 * @property {{from: string, to: string}[]} resyncs Ranges of positions, whose other keys are deleted.
 * @property {string} cursor
 * @property {boolean} caughtUp
 * @property {boolean} outlastsRetention
 */

const UPDATE_ATTEMPTS_MAX = 64;
/** The node's limits on the time for a batch, a page of a range, and a page of a feed. */
const BATCH_MS = 10_000;
const PAGE_MS = 2000;
const FEED_PAGE_MS = 10_000;
const FEED_ROUND_INTERVAL_MS = 1000;

/**
 * A keyspace whose values have the type `T`.
 * @template T
 */
export class Keyspace {
  #nodes;
  #name;
  #codec;
  #options;

  /**
   * @param {Nodes} nodes
   * @param {string} name
   * @param {Codec<T>} codec
   * @param {Options & {resolve?: (a: T, b: T) => T}} options
   */
  constructor(nodes, name, codec, options) {
    this.#nodes = nodes;
    this.#name = name;
    this.#codec = codec;
    this.#options = options;
  }

  /**
   * Returns the value, with its siblings merged, or undefined for a missing key.
   * @param {string} key
   * @param {Options} [options]
   */
  async get(key, options) {
    return (await this.read(key, options)).value;
  }

  /**
   * Returns the siblings of a key, with its context, revision and expiry.
   * @param {string} key
   * @param {Options} [options]
   */
  async read(key, options = {}) {
    const call = { method: "GET", path: this.#path("kv", key), parameters: this.#level(options) };
    const { response: { status, headers }, body } = await this.#nodes.send(call);
    if (status === 300) return this.#entry(JSON_CODEC.decode(body));
    const expiry = headers["anser-expires-at-ms"];
    return this.#entryOfResult(key, {
      status,
      value_base64: body.toString("base64"),
      expires_at_ms: expiry === undefined ? undefined : Number(expiry),
      context: headers["anser-context"]?.toString(),
      revision: headers.etag?.replace(/^W\/|"/g, ""),
    });
  }

  /**
   * Writes a value. `ifRevision` makes it a compare-and-set.
   * @param {string} key
   * @param {T} value
   * @param {Options & Guard & Expiry} [options]
   */
  async put(key, value, options = {}) {
    return await this.#write("PUT", key, options, this.#codec.encode(value));
  }

  /**
   * Deletes a key, or only the versions in `context`. The key need not exist.
   * @param {string} key
   * @param {Options & Guard} [options]
   */
  delete(key, options = {}) {
    return this.#write("DELETE", key, options);
  }

  /**
   * Writes and returns `change(value)`. Without `ttlMs`, the key keeps its expiry.
   *
   * In a linearizable keyspace it is atomic, and `change` may run several times.
   * @param {string} key
   * @param {(value: T | undefined) => T | Promise<T>} change
   * @param {Options & {ttlMs?: number}} [options]
   * @returns {Promise<T>}
   */
  async update(key, change, options = {}) {
    for (let attempts = 1;; attempts++) {
      const entry = await this.read(key, options);
      const value = await change(entry.value);
      const expiresAtMs = options.ttlMs === undefined ? entry.expiresAtMs : undefined;
      try {
        await this.put(key, value, { ...options, expiresAtMs, context: entry.context });
        return value;
      } catch (error) {
        if (!(error instanceof ConditionFailed) || attempts === UPDATE_ATTEMPTS_MAX) throw error;
      }
      await backoff(attempts);
    }
  }

  /**
   * Returns the result or the error of each operation. An atomic batch fails as a whole instead.
   * @param {Operation<T>[]} operations
   * @param {Options & {atomic?: boolean}} [options]
   * @returns {Promise<(Entry<T> | Written | AnserError)[]>}
   */
  async batch(operations, options = {}) {
    const encoded = operations.map((operation) => this.#encode(operation));
    const { body, doubt } = await this.#nodes.send({
      method: "POST",
      path: this.#path("batch"),
      parameters: this.#level(options),
      headers: { "content-type": "application/json" },
      body: JSON_CODEC.encode({ atomic: options.atomic, operations: encoded }),
      isWrite: operations.some(({ op }) => op !== "get"),
      isAtomic: options.atomic,
      extraMs: BATCH_MS,
    });
    const { results } = JSON_CODEC.decode(body);
    return operations.map(({ op, key }, position) => {
      const result = results[position];
      if (op !== "get") return result.status === 200 ? written(result) : doubt ?? fromProblem(result, true);
      const isRead = [200, 300, 404].includes(result.status);
      return isRead ? this.#entryOfResult(key, result) : fromProblem(result, false);
    });
  }

  /**
   * Yields the keys of a group in order, or without a group those of the keyspace in hash order.
   *
   * In a group, the bounds apply to the rest of a key, after `{group}`.
   * @param {string} [group]
   * @param {Options & Bounds & {reverse?: boolean, pageSize?: number}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  async *range(group, options = {}) {
    const { prefix, from, to, reverse, pageSize: limit } = options;
    /** @type {Call["parameters"]} */
    const parameters = { ...this.#level(options), group, prefix, from, to, limit, values: true };
    if (reverse) parameters.reverse = true;
    do {
      const call = { method: "GET", path: this.#path("kv"), parameters, extraMs: PAGE_MS };
      const page = JSON_CODEC.decode((await this.#nodes.send(call)).body);
      for (const item of page.items) yield this.#entry(item);
      parameters.cursor = page.cursor;
    } while (parameters.cursor);
  }

  /**
   * Yields the state of a key, and then its latest state after each change or failover.
   * @param {string} key
   * @param {Options & {signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  async *watch(key, options = {}) {
    const call = { path: this.#path("watch", key), parameters: this.#level(options), signal: options.signal };
    for await (const state of follow(this.#nodes, call)) yield this.#entry(state);
  }

  /**
   * Yields the keys of a group, and then each one that changes or is removed.
   * @param {string} group
   * @param {Options & Bounds & {signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  async *watchRange(group, options = {}) {
    const { prefix, from, to, signal } = options;
    const parameters = { ...this.#level(options), group, prefix, from, to };
    const call = { path: this.#path("watch"), parameters, signal };
    for await (const change of follow(this.#nodes, call)) yield this.#entry(change);
  }

  /**
   * Yields the batches of the change feed without end. The cursor `now` omits the existing keys.
   * @param {Options & {cursor?: string, part?: string, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<FeedBatch<T>, void>}
   */
  async *feed({ cursor, part, consistency, signal } = {}) {
    while (true) {
      const { body } = await this.#nodes.send({
        method: "POST",
        path: this.#path("feed"),
        // A feed accepts only two levels, so the handle's does not apply.
        parameters: { consistency },
        body: JSON_CODEC.encode({ cursor, part }),
        timeoutMinMs: FEED_PAGE_MS,
        signal,
      });
      const batch = JSON_CODEC.decode(body);
      /** @type {(EntryJson & {event?: string, from: string, to: string})[]} */
      const events = batch.events;
      yield {
        changes: events.filter(({ event }) => event === undefined).map((change) => this.#entry(change)),
        resyncs: events.filter(({ event }) => event === "resync").map(({ from, to }) => ({ from, to })),
        cursor: batch.cursor,
        caughtUp: batch.caught_up,
        outlastsRetention: batch.outlasts_retention,
      };
      cursor = batch.cursor;
      if (batch.caught_up) await sleep(FEED_ROUND_INTERVAL_MS, undefined, { signal });
    }
  }

  /**
   * @param {string} method
   * @param {string} key
   * @param {Options & Guard & Expiry} options
   * @param {Uint8Array} [body]
   */
  async #write(method, key, options, body) {
    const { context, ifRevision, ttlMs, expiresAtMs } = options;
    const headers = {
      "anser-context": context,
      "anser-expires-at-ms": expiresAtMs?.toString(),
      "if-match": ifRevision === null || ifRevision === undefined ? undefined : `"${ifRevision}"`,
      "if-none-match": ifRevision === null ? "*" : undefined,
    };
    const parameters = { ...this.#level(options), ttl: duration(ttlMs) };
    const call = { method, path: this.#path("kv", key), parameters, headers, body, isWrite: true };
    return written(JSON_CODEC.decode((await this.#nodes.send(call)).body));
  }

  /** @param {Operation<T>} operation */
  #encode(operation) {
    const { op, key, context, ifRevision } = operation;
    const condition = ifRevision === null ? { if_absent: true } : { if_revision: ifRevision };
    const fields = { op, key, context, ...condition };
    if (operation.op !== "put") return fields;
    const value_base64 = Buffer.from(this.#codec.encode(operation.value)).toString("base64");
    return { ...fields, value_base64, ttl: duration(operation.ttlMs), expires_at_ms: operation.expiresAtMs };
  }

  /**
   * @param {string} route
   * @param {string[]} key
   */
  #path(route, ...key) {
    if (!key.every(Boolean)) throw new TypeError("a key must not be empty");
    return [route, ...[this.#name, ...key].map(encodeURIComponent)].join("/");
  }

  /** @param {Options} options */
  #level(options) {
    return { consistency: options.consistency ?? this.#options.consistency };
  }

  /** @param {EntryJson} document */
  #entry(document) {
    return new Entry(document, this.#codec, this.#options.resolve);
  }

  /**
   * With status 200, the result itself has the fields of the only version.
   * @param {string} key
   * @param {EntryJson & VersionJson & {status?: number}} result
   */
  #entryOfResult(key, result) {
    return this.#entry({ ...result, key, versions: result.status === 200 ? [result] : result.versions });
  }
}

/**
 * @param {Written} document
 * @returns {Written}
 */
function written({ context, revision }) {
  return { context, revision };
}
