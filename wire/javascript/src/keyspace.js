// The operations on a keyspace. `index.d.ts` describes them.

import { setTimeout as sleep } from "node:timers/promises";
import { encodeExpiry, encodeOperation, findRefusal, replacesReadValue, startsAtOnce } from "./batches.js";
import { ConditionFailed, Failed, fromProblem } from "./errors.js";
import { interruptible } from "./iterators.js";
import { checkOptions } from "./options.js";
import { backoff } from "./retries.js";
import { encodeValue, Entry, JSON_CODEC } from "./values.js";
import { follow } from "./watches.js";

/** @import { AnserError } from "./errors.js" */
/** @import { Bounds, Codec, Expiry, FeedBatch, Guard, Operation, Options, Written } from "./index.d.ts" */
/** @import { Call, Nodes } from "./retries.js" */
/** @import { EntryJson, VersionJson } from "./values.js" */

const UPDATE_ATTEMPTS_MAX = 64;
/** The node's limits on the time for a batch, a page of a range, and a page of a feed or the poll before it. */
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
   * @param {string} key
   * @param {Options} [options]
   */
  async get(key, options) {
    return (await this.read(key, options)).value;
  }

  /**
   * @param {string} key
   * @param {Options} [options]
   */
  async read(key, options = {}) {
    checkOptions(options, ["consistency"]);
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
   * @param {string} key
   * @param {T} value
   * @param {Options & Guard & Expiry} [options]
   */
  async put(key, value, options = {}) {
    checkOptions(options, ["consistency", "context", "ifRevision", "ttlMs", "expiresAtMs"]);
    // A copy, since a repeat must have the same body even if the caller reuses its buffer.
    return await this.#write("PUT", key, options, new Uint8Array(encodeValue(value, this.#codec)));
  }

  /**
   * @param {string} key
   * @param {Options & Guard} [options]
   */
  async delete(key, options = {}) {
    checkOptions(options, ["consistency", "context", "ifRevision"]);
    return await this.#write("DELETE", key, options);
  }

  /**
   * @param {string} key
   * @param {(value: T | undefined) => T | Promise<T>} change
   * @param {Options & {ttlMs?: number}} [options]
   * @returns {Promise<T>}
   */
  async update(key, change, options = {}) {
    checkOptions(options, ["consistency", "ttlMs"]);
    for (let attempts = 1;; attempts++) {
      const entry = await this.read(key, { consistency: options.consistency });
      const value = await change(entry.value);
      const expiresAtMs = options.ttlMs === undefined ? entry.expiresAtMs : undefined;
      if (await this.#hasExpired(key, expiresAtMs, options)) {
        if (attempts < UPDATE_ATTEMPTS_MAX) continue;
        throw new Failed(`${key} keeps expiring during \`change\`; pass ttlMs`);
      }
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
   * @param {Operation<T>[]} operations
   * @param {Options & {atomic?: boolean}} [options]
   * @returns {Promise<(Entry<T> | Written | AnserError)[]>}
   */
  async batch(operations, options = {}) {
    checkOptions(options, ["consistency", "atomic"]);
    const encoded = operations.map((operation) => encodeOperation(operation, this.#codec));
    const isWrite = operations.some(({ op }) => op !== "get");
    const { body, node, doubt } = await this.#nodes.send({
      method: "POST",
      path: this.#path("batch"),
      parameters: this.#level(options),
      headers: { "content-type": "application/json" },
      body: JSON_CODEC.encode({ atomic: options.atomic, operations: encoded }),
      isWrite,
      isRepeatable: isWrite && !options.atomic && startsAtOnce(operations),
      handsOverData: options.atomic && replacesReadValue(operations),
      extraMs: BATCH_MS,
      findError: findRefusal,
    });
    const { results } = JSON_CODEC.decode(body);
    // The caller may have reused its array meanwhile.
    return encoded.map(({ op, key }, position) => {
      const result = results[position];
      if (result.status === 503 || result.status === 504) this.#nodes.avoid(node);
      if (op !== "get") {
        if (result.status === 200) return written(result);
        const error = fromProblem(result, true);
        return error instanceof ConditionFailed ? error : doubt ?? error;
      }
      const isRead = [200, 300, 404].includes(result.status);
      return isRead ? this.#entryOfResult(key, result) : fromProblem(result, false);
    });
  }

  /**
   * @param {string} [group]
   * @param {Options & Bounds & {reverse?: boolean, pageSize?: number}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  async *range(group, options = {}) {
    if (typeof group === "object") throw new TypeError("the group must be a string, or undefined for a scan");
    checkOptions(options, ["consistency", "prefix", "from", "to", "reverse", "pageSize"]);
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
   * @param {string} key
   * @param {Options & {signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  watch(key, options = {}) {
    checkOptions(options, ["consistency", "signal"]);
    const call = { path: this.#path("watch", key), parameters: this.#level(options) };
    return interruptible(options.signal, (signal) => this.#follow({ ...call, signal }, "message"));
  }

  /**
   * @param {string} group
   * @param {Options & Bounds & {signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<Entry<T>, void>}
   */
  watchRange(group, options = {}) {
    checkOptions(options, ["consistency", "prefix", "from", "to", "signal"]);
    const { prefix, from, to } = options;
    const parameters = { ...this.#level(options), group, prefix, from, to };
    const call = { path: this.#path("watch"), parameters };
    return interruptible(options.signal, (signal) => this.#follow({ ...call, signal }, "listed"));
  }

  /**
   * @param {Options & {cursor?: string | null, part?: string, signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<FeedBatch<T>, void>}
   */
  feed(options = {}) {
    checkOptions(options, ["consistency", "cursor", "part", "signal"]);
    return interruptible(options.signal, (signal) => this.#pollFeed({ ...options, signal }));
  }

  /**
   * @param {Pick<Call, "path" | "parameters" | "signal">} call
   * @param {string} completingEvent
   */
  async *#follow(call, completingEvent) {
    for await (const state of follow(this.#nodes, call, completingEvent)) yield this.#entry(state);
  }

  /**
   * @param {Options & {cursor?: string | null, part?: string, signal: AbortSignal}} options
   * @returns {AsyncGenerator<FeedBatch<T>, void>}
   */
  async *#pollFeed({ cursor, part, consistency, signal }) {
    while (true) {
      const { body } = await this.#nodes.send({
        method: "POST",
        path: this.#path("feed"),
        // A feed accepts only two levels, so the handle's does not apply.
        parameters: { consistency },
        body: JSON_CODEC.encode({ cursor, part }),
        timeoutMinMs: FEED_PAGE_MS,
        extraMs: FEED_PAGE_MS,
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
   * A read confirms it, since this machine's clock may be ahead of the nodes'.
   * @param {string} key
   * @param {number | undefined} expiresAtMs
   * @param {Options} options
   */
  async #hasExpired(key, expiresAtMs, { consistency }) {
    if (expiresAtMs === undefined || Date.now() < expiresAtMs) return false;
    return (await this.read(key, { consistency })).expiresAtMs !== expiresAtMs;
  }

  /**
   * @param {string} method
   * @param {string} key
   * @param {Options & Guard & Expiry} options
   * @param {Uint8Array} [body]
   */
  async #write(method, key, options, body) {
    const { context, ifRevision } = options;
    const { ttl, expires_at_ms } = encodeExpiry(options);
    const headers = {
      "anser-context": context,
      "anser-expires-at-ms": expires_at_ms,
      "if-match": ifRevision === null || ifRevision === undefined ? undefined : `"${ifRevision}"`,
      "if-none-match": ifRevision === null ? "*" : undefined,
    };
    const parameters = { ...this.#level(options), ttl };
    const path = this.#path("kv", key);
    const call = { method, path, parameters, headers, body, isWrite: true, isRepeatable: true };
    return written(JSON_CODEC.decode((await this.#nodes.send(call)).body));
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
 * An undefined revision would make the next compare-and-set unconditional.
 * @param {{context?: string, revision?: string}} document
 * @returns {Written}
 */
function written({ context, revision }) {
  return { context, revision: revision ?? null };
}
