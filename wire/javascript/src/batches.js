// The operations of a batch, and their JSON.

import { Buffer } from "node:buffer";
import { fromProblem } from "./errors.js";
import { checkOptions } from "./options.js";
import { duration } from "./retries.js";
import { encodeValue, JSON_CODEC } from "./values.js";

/** @import { Codec, Expiry, Operation } from "./index.d.ts" */

/** A node starts the operations on this many keys of a batch at once. */
const CONCURRENT_KEYS_MAX = 256;
const FIELDS = ["op", "key", "value", "context", "ifRevision", "ttlMs", "expiresAtMs"];

/**
 * @template T
 * @param {Operation<T>} operation
 * @param {Codec<T>} codec
 */
export function encodeOperation(operation, codec) {
  // A codec may accept null as a value.
  checkOptions({ ...operation, value: undefined }, FIELDS);
  const { op, key, context, ifRevision } = operation;
  const condition = ifRevision === null ? { if_absent: true } : { if_revision: ifRevision };
  const fields = { op, key, context, ...condition };
  if (operation.op !== "put") return fields;
  const value_base64 = Buffer.from(encodeValue(operation.value, codec)).toString("base64");
  return { ...fields, value_base64, ...encodeExpiry(operation) };
}

/**
 * @param {Expiry} expiry
 * @returns {{ttl?: string, expires_at_ms?: string}}
 */
export function encodeExpiry({ ttlMs, expiresAtMs }) {
  if (ttlMs === undefined) return { expires_at_ms: expiresAtMs?.toString() };
  if (expiresAtMs !== undefined) throw new TypeError("pass only one of ttlMs and expiresAtMs");
  return ttlMs === Infinity ? { expires_at_ms: "never" } : { ttl: duration(ttlMs) };
}

/**
 * Whether no operation waits for another. One that waits may repeat a write too late to be recognized.
 * @param {{key: string}[]} operations
 */
export function startsAtOnce(operations) {
  const keys = new Set(operations.map(({ key }) => key));
  return keys.size === operations.length && keys.size <= CONCURRENT_KEYS_MAX;
}

/**
 * Whether an operation writes a key that an earlier one has read.
 * @param {{op: string, key: string}[]} operations
 */
export function replacesReadValue(operations) {
  const read = new Set();
  for (const { op, key } of operations) {
    if (op === "get") read.add(key);
    else if (read.has(key)) return true;
  }
  return false;
}

/**
 * Returns an error if the node could serve no operation, so that the batch goes to another node.
 * @param {Uint8Array} body
 */
export function findRefusal(body) {
  /** @type {{status: number}[]} */
  const results = JSON_CODEC.decode(body).results;
  const [first] = results;
  return first && results.every(({ status }) => status === 503) ? fromProblem(first, false) : undefined;
}
