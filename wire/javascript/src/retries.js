// Failover and retries.
//
// Invariant: once an attempt of a write has an unknown outcome, no later error reports the write as failed,
// except a failed condition. A repeat carries the time of that attempt, so that a linearizable key evaluates at
// most one of them.

import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { validateHeaderValue } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import {
  AnserError,
  ConditionFailed,
  Failed,
  fromForeignStatus,
  fromProblem,
  TYPE_PREFIX,
  Unavailable,
  UnknownOutcome,
} from "./errors.js";
import { FirstAttempt, NotSent, readBody, Transport } from "./transport.js";
import { Turns } from "./turns.js";

/** @import { Response } from "./transport.js" */
/** @import { Cluster } from "./index.d.ts" */

/**
 * A request, for any node.
 * @typedef {object} Call
 * @property {string} method
 * @property {string} path
 * @property {Record<string, string | number | boolean | undefined>} parameters
 * @property {Record<string, string | undefined>} [headers]
 * @property {Uint8Array} [body]
 * @property {boolean} [isWrite]
 * @property {boolean} [isRepeatable] Whether an idempotency key protects the repeat of the write.
 * @property {boolean} [handsOverData] Whether the reply may hold the only copy of a value that the write removes.
 * @property {boolean} [isStream] Whether the body of a successful response is left to the caller.
 * @property {number} [extraMs] How long the route may be silent beyond the time limit of one read or write.
 * @property {number} [timeoutMinMs] The node's default, if that is longer than the client's.
 * @property {(body: Buffer) => AnserError | undefined} [findError] Inspects a successful response.
 * @property {AbortSignal} [signal]
 */

/** @typedef {{url: URL, failedAt: number, silentAt: number}} Node `silentAt` is its latest missing answer. */

const TIMEOUT_DEFAULT_MS = 2000;
/** The wait for a reply that may hold the only copy of a value, unless the application has set a timeout. */
const HANDOVER_WAIT_MS = 300_000;
/**
 * Further requests of a kind wait for their turn. Each needs a connection, and hundreds of handshakes at once
 * would all time out.
 */
const REQUESTS_MAX = 64;
/** A waiting request fails unsent once no node has answered other requests for this long, and for `retryForMs`. */
const QUEUE_OUTAGE_MIN_MS = 15_000;
const CONNECT_WITHIN_MS = 2000;
/** A node that has not replied this long after its own time limit counts as stalled. */
const REPLY_MARGIN_MS = 2000;
const UPLOAD_MS_PER_BYTE = 250 / 2 ** 20;
const AVOID_FAILED_NODE_MS = 30_000;
/** A node may wait for a feed's replica long after that has returned. So many such waits do not count. */
const EXCUSED_WAITS_MAX = 3;
/** So many refusals of a write's time do not count as failures. They correct the estimate of the nodes' clock. */
const CLOCK_CORRECTIONS_MAX = 3;
const PAUSE_FIRST_MS = 20;
const PAUSE_DOUBLINGS_MAX = 6;

/** Sends calls to the first node that has not failed recently. */
export class Nodes {
  /** @type {Node[]} */
  #nodes;
  #transport;
  #authorization;
  #limits;
  #clockOffsetMs = 0;
  /** When an attempt has last had a final answer. */
  #servedAt = -Infinity;
  #ordinaryTurns = new Turns(REQUESTS_MAX);
  /** A key soon forgets a result, so a repeat must not wait behind a burst. */
  #repeatTurns = new Turns(REQUESTS_MAX);
  /** Such a request can take minutes. */
  #handoverTurns = new Turns(REQUESTS_MAX);

  /**
   * @param {Cluster} cluster
   * @param {{timeoutMs?: number, retryForMs: number}} limits
   */
  constructor({ urls, tls, login }, limits) {
    if (!Array.isArray(urls) || urls.length === 0 || !urls.every((url) => /^https?:\/\//.test(url))) {
      throw new TypeError('expected a list of URLs, such as ["http://127.0.0.1:7401"]');
    }
    this.#nodes = urls.map((url) => ({ url: new URL(url), failedAt: -Infinity, silentAt: -Infinity }));
    this.#transport = new Transport(tls);
    this.#authorization = login &&
      `Basic ${Buffer.from(`${login.name}:${login.password}`).toString("base64")}`;
    this.#limits = limits;
  }

  /** @param {Node} node */
  avoid(node) {
    node.failedAt = performance.now();
  }

  /**
   * Whether to give up. Every node gets one attempt, however long the others have taken.
   * @param {number} failures
   * @param {number} since
   */
  isExhausted(failures, since) {
    return failures >= this.#nodes.length && performance.now() >= since + this.#limits.retryForMs;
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
      "idempotency-key": call.isRepeatable ? randomUUID() : undefined,
    });
    for (const [name, value] of Object.entries(headers)) validateHeaderValue(name, value);
    let firstStarted = performance.now();
    /** @type {UnknownOutcome | undefined} */
    let doubt;
    /** @type {FirstAttempt | undefined} */
    let firstAttempt;
    let untried = new Set(this.#nodes);
    let failures = 0;
    let excusedWaits = 0;
    let clockCorrections = 0;
    for (;;) {
      // A stream may stay idle, so it needs no turn.
      const turn = call.isStream ? undefined : await this.#awaitTurn(call, doubt);
      firstStarted += turn?.servedMs ?? 0;
      const started = performance.now();
      const node = this.#preferred(untried);
      if (call.isRepeatable && !doubt) firstAttempt = new FirstAttempt(this.#clockOffsetMs);
      const outcome = await this.#attempt(node, { ...call, headers }, firstAttempt).then((outcome) => {
        if (!isTemporary(outcome)) this.#servedAt = performance.now();
        return outcome;
      }).finally(turn?.end);
      if (!(outcome instanceof AnserError)) return { ...outcome, node, doubt };
      call.signal?.throwIfAborted();
      if (outcome instanceof ConditionFailed || outcome.isForgotten) throw outcome;
      if (!isTemporary(outcome)) throw doubt ?? outcome;
      if (firstAttempt && outcome.arrivedAtMs !== undefined) {
        this.#clockOffsetMs = outcome.arrivedAtMs - firstAttempt.leftAtMs;
        clockCorrections++;
        if (!doubt && clockCorrections <= CLOCK_CORRECTIONS_MAX) continue;
      }
      untried.delete(node);
      this.avoid(node);
      if (outcome instanceof UnknownOutcome && !doubt) {
        if (!call.isRepeatable) throw outcome;
        doubt = outcome;
      }
      failures++;
      const waitedMs = performance.now() - started;
      if (call.timeoutMinMs && waitedMs >= call.timeoutMinMs / 2 && excusedWaits < EXCUSED_WAITS_MAX) {
        excusedWaits++;
        firstStarted += Math.min(waitedMs, call.timeoutMinMs);
      }
      if (this.isExhausted(failures, firstStarted)) throw doubt ?? outcome;
      if (untried.size === 0) {
        await backoff(failures / this.#nodes.length, call.signal);
        untried = new Set(this.#nodes);
      }
    }
  }

  /**
   * `servedMs` is the part of the wait in which other requests were served. It does not count as retrying.
   * @param {Call} call
   * @param {UnknownOutcome | undefined} doubt
   */
  async #awaitTurn(call, doubt) {
    const queuedAt = performance.now();
    const briefTurns = doubt ? this.#repeatTurns : this.#ordinaryTurns;
    const end = await (this.#isPatient(call) ? this.#handoverTurns : briefTurns).take(call.signal);
    const outageStart = Math.max(queuedAt, this.#servedAt);
    const outageMs = performance.now() - outageStart;
    // A refusal does not count, since it may concern only some keys.
    const areAllSilent = this.#nodes.every((node) => node.silentAt > outageStart);
    if (areAllSilent && outageMs >= Math.max(this.#limits.retryForMs, QUEUE_OUTAGE_MIN_MS)) {
      end();
      const seconds = Math.round(outageMs / 1000);
      throw doubt ?? new Unavailable(`no node has served the earlier requests for ${seconds} s`);
    }
    return { end, servedMs: outageStart - queuedAt };
  }

  /** @param {Call} call */
  #isPatient(call) {
    return call.handsOverData && this.#limits.timeoutMs === undefined;
  }

  /**
   * The first node that has not failed recently, or else the one whose failure is the oldest.
   * @param {Set<Node>} nodes
   */
  #preferred(nodes) {
    const forgotten = performance.now() - AVOID_FAILED_NODE_MS;
    return [...nodes].reduce((best, node) =>
      Math.max(node.failedAt, forgotten) < best.failedAt ? node : best
    );
  }

  /**
   * @param {Node} node
   * @param {Call & {headers: Record<string, string>}} call
   * @param {FirstAttempt | undefined} firstAttempt
   */
  async #attempt(node, call, firstAttempt) {
    const { url } = node;
    if (this.#transport.isClosed) return new Failed("the client is closed");
    const { method, headers, body, signal, isWrite = false, extraMs = 0, timeoutMinMs = 0 } = call;
    const timeoutMs = Math.max(this.#limits.timeoutMs ?? TIMEOUT_DEFAULT_MS, timeoutMinMs) +
      (body?.length ?? 0) * UPLOAD_MS_PER_BYTE;
    // Without `timeout`, the node asks for the outcome for as long as the connection is open.
    const isPatient = this.#isPatient(call);
    const timeout = isPatient ? undefined : duration(timeoutMs);
    const attempt = firstAttempt && (firstAttempt.sentAtMs === undefined ? "first" : "repeat");
    const query = new URLSearchParams(withoutUndefined({ ...call.parameters, timeout, attempt }));
    const path = `${url.pathname.replace(/(\/v1)?\/?$/, "")}/v1/${call.path}?${query}`;
    const limits = {
      connectMaxMs: CONNECT_WITHIN_MS,
      firstAttempt,
      silenceMaxMs: isPatient ? HANDOVER_WAIT_MS : Math.ceil(timeoutMs + extraMs + REPLY_MARGIN_MS),
    };
    try {
      const response = await this.#transport.send(url, { method, path, headers, body, signal, ...limits });
      const { status } = response;
      const content = call.isStream && status === 200 ? Buffer.alloc(0) : await readBody(response);
      const reply = { response, body: content };
      if (status === 200 || status === 300) return call.findError?.(content) ?? reply;
      const problem = parseProblem(content);
      if (!problem) return fromForeignStatus(url, status, isWrite);
      const error = fromProblem(problem, isWrite);
      return error.type === "key-not-found" ? reply : error;
    } catch (error) {
      if (!signal?.aborted) node.silentAt = performance.now();
      const message = `${url.origin}: ${error}`;
      if (isWrite && !(error instanceof NotSent)) {
        return new UnknownOutcome(`${message}; the write may have been applied`);
      }
      return new Unavailable(`${message}; check the node, its \`[listen] api\` and the certificates`);
    }
  }
}

/** @param {unknown} outcome */
function isTemporary(outcome) {
  return outcome instanceof Unavailable || outcome instanceof UnknownOutcome;
}

/**
 * Returns the document of an error, unless it is not a node's.
 * @param {Buffer} content
 */
function parseProblem(content) {
  try {
    const problem = JSON.parse(content.toString());
    return problem.type.startsWith(TYPE_PREFIX) ? problem : undefined;
  } catch {
    return undefined;
  }
}

/**
 * @param {number} failures
 * @param {AbortSignal} [signal]
 */
export function backoff(failures, signal) {
  const longestMs = PAUSE_FIRST_MS * 2 ** Math.min(failures, PAUSE_DOUBLINGS_MAX);
  return sleep(longestMs * (1 + Math.random()) / 2, undefined, { signal });
}

/** @param {number} ms */
export function duration(ms) {
  return `${Math.ceil(ms)}ms`;
}

/** @param {Call["parameters"]} fields */
function withoutUndefined(fields) {
  const defined = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(defined.map(([name, value]) => [name, String(value)]));
}
