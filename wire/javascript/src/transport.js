// One HTTP exchange with one node. Not `fetch`, since that takes no client certificate in Node.js, does not
// tell whether a request was sent, and removes the keys `.` and `..` from a path.

import { Buffer } from "node:buffer";
import http from "node:http";
import https from "node:https";

/** @import { Cluster } from "./index.d.ts" */

/**
 * @typedef {object} Exchange
 * @property {string} method
 * @property {string} path
 * @property {Record<string, string>} headers
 * @property {Uint8Array} [body]
 * @property {number} connectMaxMs
 * @property {FirstAttempt} [firstAttempt] Set for a write that may be repeated.
 * @property {number} silenceMaxMs
 * @property {AbortSignal} [signal]
 */

/** @typedef {{status: number, headers: http.IncomingHttpHeaders, chunks: AsyncIterable<Buffer>}} Response */

/** Idle connections expire long before the node closes them. */
const POOL = { keepAlive: true, maxSockets: 1024, maxFreeSockets: 64, timeout: 5000 };

/** A larger body is written in slices, so that a slow upload does not count as silence. */
const SLICE_BYTES = 64 * 1024;

/** No connection was made, so the request cannot have had an effect. */
export class NotSent extends Error {}

/** The time that all attempts of a write carry. */
export class FirstAttempt {
  /**
   * The Unix time by the estimate of the nodes' clock, once the attempt has left.
   * @type {number | undefined}
   */
  sentAtMs;
  /** This machine's Unix time at which this attempt or its latest repeat has left. */
  leftAtMs = 0;

  /** @param {number} clockOffsetMs The estimate of how far the nodes' clock is ahead of this machine's. */
  constructor(clockOffsetMs) {
    this.clockOffsetMs = clockOffsetMs;
  }

  stamp() {
    this.leftAtMs = Date.now();
    this.sentAtMs ??= this.leftAtMs + this.clockOffsetMs;
    return this.sentAtMs;
  }
}

export class Transport {
  #plain = new http.Agent(POOL);
  #secure;
  #isClosed = false;

  /** @param {Cluster["tls"]} tls */
  constructor(tls) {
    this.#secure = new https.Agent({ ...POOL, ...tls });
  }

  get isClosed() {
    return this.#isClosed;
  }

  /**
   * Returns the response once its head has arrived.
   * @param {URL} node
   * @param {Exchange} exchange
   * @returns {Promise<Response>}
   */
  send(node, { method, path, headers, body, connectMaxMs, firstAttempt, silenceMaxMs, signal }) {
    const isSecure = node.protocol === "https:";
    const agent = isSecure ? this.#secure : this.#plain;
    const request = (isSecure ? https : http).request(node, { method, path, headers, agent, signal });
    return new Promise((resolve, reject) => {
      let isSent = false;
      let hasResponse = false;
      /** @param {Error} error */
      const fail = (error) => {
        clearTimeout(timer);
        reject(isSent ? error : new NotSent(error.message || String(error), { cause: error }));
        request.destroy();
      };
      // Not `request.setTimeout`, since Deno ignores that on a reused connection.
      const giveUp = () => fail(new Error("timed out"));
      let timer = setTimeout(giveUp, connectMaxMs);
      // The request is held back until there is a connection, so that `isSent` is exact.
      const start = () => {
        if (request.destroyed) return;
        if (firstAttempt) request.setHeader("anser-first-sent-at-ms", `${firstAttempt.stamp()}`);
        if (body) request.setHeader("content-length", `${body.length}`);
        isSent = true;
        upload(body);
      };
      /** @param {Uint8Array | undefined} rest */
      const upload = (rest) => {
        if (request.destroyed) return;
        if (!hasResponse) {
          clearTimeout(timer);
          timer = setTimeout(giveUp, silenceMaxMs);
        }
        if (!rest || rest.length <= SLICE_BYTES) request.end(rest);
        else request.write(rest.subarray(0, SLICE_BYTES), () => upload(rest.subarray(SLICE_BYTES)));
      };
      request.on("error", fail);
      request.on("socket", (socket) => {
        // Deno would silently send the request again if a reused connection closes.
        request.reusedSocket = false;
        if (socket.connecting) socket.once(isSecure ? "secureConnect" : "connect", start);
        // In Deno, an upload in slices stalls if it starts within this event.
        else queueMicrotask(start);
      });
      request.on("response", (response) => {
        hasResponse = true;
        clearTimeout(timer);
        // After an early refusal, the peer may never read the rest of the body.
        response.on("close", () => request.writableEnded || request.destroy());
        const { statusCode: status = 0, headers } = response;
        resolve({ status, headers, chunks: chunksOf(response, silenceMaxMs) });
      });
    });
  }

  close() {
    this.#isClosed = true;
    this.#plain.destroy();
    this.#secure.destroy();
  }
}

/** @param {Response} response */
export async function readBody(response) {
  const chunks = [];
  for await (const chunk of response.chunks) chunks.push(chunk);
  return Buffer.concat(chunks);
}

/**
 * Only the waits for the node count as silence, and not those for the consumer.
 * @param {http.IncomingMessage} response
 * @param {number} silenceMaxMs
 */
async function* chunksOf(response, silenceMaxMs) {
  const giveUp = () => response.destroy(new Error("timed out"));
  let timer = setTimeout(giveUp, silenceMaxMs);
  try {
    for await (const chunk of response) {
      clearTimeout(timer);
      yield chunk;
      timer = setTimeout(giveUp, silenceMaxMs);
    }
  } finally {
    clearTimeout(timer);
  }
  if (!response.complete) throw new Error("the response is incomplete");
}
