// Failover and retries.
//
// Invariant: once an attempt of a write has an unknown outcome, no later error reports the write as failed.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { validateHeaderValue } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { AnserError, Failed, fromProblem, Unavailable, UnknownOutcome } from "./errors.js";
import { NotSent, readBody, Transport } from "./transport.js";

/** @import { Response } from "./transport.js" */
/** @import { Cluster } from "./profiles.js" */

/**
 * A request, for any node.
 * @typedef {object} Call
 * @property {string} method
 * @property {string} path
 * @property {Record<string, string | number | boolean | undefined>} parameters
 * @property {Record<string, string | undefined>} [headers]
 * @property {Uint8Array} [body]
 * @property {boolean} [isWrite]
 * @property {boolean} [isAtomic] Whether the route refuses an idempotency key.
 * @property {boolean} [isStream] Whether the body of a successful response is left to the caller.
 * @property {number} [extraMs] How long the route may be silent beyond the time limit of one read or write.
 * @property {number} [timeoutMinMs] The node's default, if that is longer than the client's.
 * @property {AbortSignal} [signal]
 */

/** @typedef {{url: URL, failedAt: number}} Node */

/** A node recognizes the repeat of a linearizable write for 10 s. The rest is for the repeat's way there. */
const REPEAT_WITHIN_MS = 8000;
/** A node that has not replied this long after its own time limit counts as stalled. */
const REPLY_MARGIN_MS = 2000;
const UPLOAD_MS_PER_BYTE = 250 / 2 ** 20;
const AVOID_FAILED_NODE_MS = 30_000;
const PAUSE_FIRST_MS = 20;
const PAUSE_DOUBLINGS_MAX = 6;

/** Sends calls to the first node that has not failed recently. */
export class Nodes {
  /** @type {Node[]} */
  #nodes;
  #transport;
  #authorization;
  #limits;

  /**
   * @param {Cluster} cluster
   * @param {{timeoutMs: number, retryForMs: number}} limits
   */
  constructor({ urls, tls, login }, limits) {
    if (urls.length === 0 || !urls.every((url) => /^https?:\/\//.test(url))) {
      throw new TypeError('expected a list of URLs, such as ["http://127.0.0.1:7401"]');
    }
    this.#nodes = urls.map((url) => ({ url: new URL(url), failedAt: -Infinity }));
    this.#transport = new Transport(tls);
    this.#authorization = login &&
      `Basic ${Buffer.from(`${login.name}:${login.password}`).toString("base64")}`;
    this.#limits = limits;
  }

  /** @param {Node} node */
  avoid(node) {
    node.failedAt = performance.now();
  }

  close() {
    this.#transport.close();
  }

  /**
   * Returns a successful response, or that of a missing key. `doubt` is the error of an earlier attempt,
   * which may have been applied.
   * @param {Call} call
   * @returns {Promise<{response: Response, body: Buffer, node: Node, doubt?: UnknownOutcome}>}
   */
  async send(call) {
    const headers = withoutUndefined({
      ...call.headers,
      "authorization": this.#authorization,
      "idempotency-key": call.isWrite && !call.isAtomic ? randomUUID() : undefined,
    });
    for (const [name, value] of Object.entries(headers)) validateHeaderValue(name, value);
    const retryUntil = performance.now() + this.#limits.retryForMs;
    let repeatUntil = Infinity;
    /** @type {UnknownOutcome | undefined} */
    let doubt;
    for (let attempts = 1;; attempts++) {
      if (this.#transport.isClosed) throw doubt ?? new Failed("the client is closed");
      const started = performance.now();
      const node = this.#choose();
      const outcome = await this.#attempt(node.url, call, headers);
      if (!(outcome instanceof AnserError)) return { ...outcome, node, doubt };
      call.signal?.throwIfAborted();
      const isTemporary = outcome instanceof Unavailable || outcome instanceof UnknownOutcome;
      if (!isTemporary) throw doubt ?? outcome;
      this.avoid(node);
      if (outcome instanceof UnknownOutcome && !doubt) {
        doubt = outcome;
        repeatUntil = call.isAtomic ? -Infinity : started + REPEAT_WITHIN_MS;
      }
      // Every node gets one attempt, however long the others have taken.
      const rounds = attempts / this.#nodes.length;
      if (rounds >= 1 && performance.now() >= retryUntil) throw doubt ?? outcome;
      if (Number.isInteger(rounds)) await backoff(rounds);
      if (performance.now() >= repeatUntil) throw doubt;
    }
  }

  #choose() {
    const forgotten = performance.now() - AVOID_FAILED_NODE_MS;
    return this.#nodes.reduce((best, node) =>
      Math.max(node.failedAt, forgotten) < best.failedAt ? node : best
    );
  }

  /**
   * @param {URL} url
   * @param {Call} call
   * @param {Record<string, string>} headers
   */
  async #attempt(url, call, headers) {
    const { method, body, signal, isWrite = false, extraMs = 0, timeoutMinMs = 0 } = call;
    const timeoutMs = Math.max(this.#limits.timeoutMs, timeoutMinMs) +
      (body?.length ?? 0) * UPLOAD_MS_PER_BYTE;
    const query = new URLSearchParams(withoutUndefined({ ...call.parameters, timeout: duration(timeoutMs) }));
    const path = `${url.pathname.replace(/(\/v1)?\/?$/, "")}/v1/${call.path}?${query}`;
    const silenceMaxMs = Math.ceil(timeoutMs + extraMs + REPLY_MARGIN_MS);
    try {
      const response = await this.#transport.send(url, { method, path, headers, body, silenceMaxMs, signal });
      const { status } = response;
      const content = call.isStream && status === 200 ? Buffer.alloc(0) : await readBody(response);
      if (status === 200 || status === 300) return { response, body: content };
      const isProblem = response.headers["content-type"]?.startsWith("application/problem+json");
      const error = fromProblem(isProblem ? JSON.parse(content.toString()) : { status }, isWrite);
      return error.type === "key-not-found" ? { response, body: content } : error;
    } catch (error) {
      const message = `${url.origin}: ${error}`;
      return isWrite && !(error instanceof NotSent) ? new UnknownOutcome(message) : new Unavailable(message);
    }
  }
}

/** @param {number} failures */
export function backoff(failures) {
  return sleep(PAUSE_FIRST_MS * 2 ** Math.min(failures, PAUSE_DOUBLINGS_MAX) * (1 + Math.random()) / 2);
}

/** @param {number | undefined} ms */
export function duration(ms) {
  return ms === undefined ? undefined : `${Math.ceil(ms)}ms`;
}

/** @param {Call["parameters"]} fields */
function withoutUndefined(fields) {
  const defined = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(defined.map(([name, value]) => [name, String(value)]));
}
