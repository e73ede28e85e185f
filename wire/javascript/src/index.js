// @ts-self-types="./index.d.ts"
// A client of Anser's HTTP API, for Node.js and Deno. Counters and collections are deliberately absent,
// since Redis clients have them.

export { Client } from "./client.js";
export { AnserError, ConditionFailed, Conflict, Failed, Unavailable, UnknownOutcome } from "./errors.js";
export { readProfile } from "./profiles.js";
export { BYTES, Entry, JSON_CODEC as JSON, TEXT } from "./values.js";
