// The entry point: a cluster's connections, and the handles of its keyspaces.

import { Keyspace } from "./keyspace.js";
import { Nodes } from "./retries.js";

/** @import { Level } from "./keyspace.js" */
/** @import { Cluster } from "./profiles.js" */
/** @import { Codec } from "./values.js" */

const TIMEOUT_DEFAULT_MS = 2000;
const RETRY_FOR_DEFAULT_MS = 15_000;

/** A pool of connections to a cluster. */
export class Client {
  #nodes;

  /**
   * `timeoutMs` limits a node's work on one read or write, and `retryForMs` the retries.
   * @param {Cluster} cluster
   * @param {{timeoutMs?: number, retryForMs?: number}} [options]
   */
  constructor(cluster, { timeoutMs = TIMEOUT_DEFAULT_MS, retryForMs = RETRY_FOR_DEFAULT_MS } = {}) {
    this.#nodes = new Nodes(cluster, { timeoutMs, retryForMs });
  }

  /**
   * Returns a handle, without a request. `resolve` merges two siblings.
   * @template T
   * @param {string} name
   * @param {Codec<T>} codec
   * @param {{resolve?: (a: T, b: T) => T, consistency?: Level}} [options]
   */
  keyspace(name, codec, options = {}) {
    return new Keyspace(this.#nodes, name, codec, options);
  }

  /** Closes all connections. Unfinished requests, watches and feeds throw. */
  close() {
    this.#nodes.close();
  }
}
