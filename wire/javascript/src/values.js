// Codecs, and the state of a key.

import { Buffer } from "node:buffer";
import { Conflict } from "./errors.js";

/** @import { Codec } from "./index.d.ts" */

/**
 * @typedef {{value?: string, value_base64?: string, expires_at_ms?: number}} VersionJson
 * @typedef {object} EntryJson
 * @property {string} [key]
 * @property {string} [key_base64]
 * @property {VersionJson[]} [versions]
 * @property {{expires_at_ms?: number}[]} [collections]
 * @property {string} [context]
 * @property {string} [revision]
 * @property {string} [position]
 */

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @type {Codec<Uint8Array>} */
export const BYTES = { encode: (value) => value, decode: (stored) => stored };

/** @type {Codec<string>} */
export const TEXT = { encode: (value) => Buffer.from(value), decode: (stored) => UTF8.decode(stored) };

/** @type {Codec<any>} */
export const JSON_CODEC = {
  encode: (value) => TEXT.encode(JSON.stringify(value)),
  decode: (stored) => JSON.parse(TEXT.decode(stored)),
};

/**
 * @template T
 * @param {T} value
 * @param {Codec<T>} codec
 */
export function encodeValue(value, codec) {
  // Otherwise a `change` without a result would empty the key.
  if (value === undefined) throw new TypeError("the value is undefined; nothing was written");
  const stored = codec.encode(value);
  if (!(stored instanceof Uint8Array)) {
    throw new TypeError("the encoded value is not a Uint8Array; use another codec, such as TEXT or JSON");
  }
  return stored;
}

/**
 * The state of a key. Values are decoded on access, so a malformed one does not end an iteration.
 * @template T
 */
export class Entry {
  #codec;
  #resolve;

  /**
   * @param {EntryJson} document
   * @param {Codec<T>} codec
   * @param {(a: T, b: T) => T} [resolve]
   */
  constructor(document, codec, resolve) {
    // Only a range lists collections apart. Other reads return their JSON as a version.
    const { versions = [], collections = [] } = document;
    const expiries = [...versions, ...collections].map((version) => version.expires_at_ms ?? Infinity);
    const lastExpiry = Math.max(...expiries);
    this.#codec = codec;
    this.#resolve = resolve;
    this.key = document.key ?? bytesOf(undefined, document.key_base64).toString();
    /** The exact key, if it is not UTF-8. */
    this.keyBase64 = document.key_base64;
    /** The stored bytes of each sibling. */
    this.versions = [
      ...versions.map((version) => bytesOf(version.value, version.value_base64)),
      ...collections.map(JSON_CODEC.encode),
    ];
    /** A write with this context supersedes these versions. `index.d.ts` says which entries have none. */
    this.context = document.context;
    /** Null unless the key exists in a linearizable keyspace. */
    this.revision = document.revision ?? null;
    /** The Unix time at which the last sibling expires. */
    this.expiresAtMs = Number.isFinite(lastExpiry) ? lastExpiry : undefined;
    /** In a feed, the key's place in the ranges of resyncs. */
    this.position = document.position;
  }

  get found() {
    return this.versions.length > 0;
  }

  get siblings() {
    return this.versions.map((version) => this.#codec.decode(version));
  }

  /**
   * The merged siblings, or undefined for a missing key. Throws `Conflict` if that needs a resolver.
   * @returns {T | undefined}
   */
  get value() {
    const resolve = this.#resolve;
    if (this.versions.length <= 1) return this.siblings[0];
    if (!resolve) {
      throw new Conflict(
        `${this.key} has ${this.versions.length} siblings; pass \`resolve\` to \`keyspace\``,
      );
    }
    return this.siblings.reduce((a, b) => resolve(a, b));
  }
}

/**
 * @param {string | undefined} text
 * @param {string | undefined} base64
 */
function bytesOf(text, base64) {
  return base64 === undefined ? Buffer.from(text ?? "") : Buffer.from(base64, "base64");
}
