// The entry point: a cluster's connections, and the handles of its keyspaces. `index.d.ts` describes it.

import { Keyspace } from "./keyspace.js";
import { checkOptions } from "./options.js";
import { Nodes } from "./retries.js";

/** @import { Cluster, Codec, Level } from "./index.d.ts" */

const RETRY_FOR_DEFAULT_MS = 15_000;

/** A pool of connections to a cluster. */
export class Client {
  #nodes;

  /**
   * @param {Cluster} cluster
   * @param {{timeoutMs?: number, retryForMs?: number}} [options]
   */
  constructor(cluster, options = {}) {
    checkOptions(options, ["timeoutMs", "retryForMs"]);
    const { timeoutMs, retryForMs = RETRY_FOR_DEFAULT_MS } = options;
    this.#nodes = new Nodes(cluster, { timeoutMs, retryForMs });
  }

  /**
   * @template T
   * @param {string} name
   * @param {Codec<T>} codec
   * @param {{resolve?: (a: T, b: T) => T, consistency?: Level}} [options]
   */
  keyspace(name, codec, options = {}) {
    checkOptions(options, ["resolve", "consistency"]);
    return new Keyspace(this.#nodes, name, codec, options);
  }

  /** Closes all connections. Unfinished requests, watches and feeds throw. */
  close() {
    this.#nodes.close();
  }
}
