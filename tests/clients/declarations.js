// Makes `deno check` compare the JavaScript client with its `index.d.ts`. It is never run.

import { Client } from "../../wire/javascript/src/client.js";
import * as errors from "../../wire/javascript/src/errors.js";
import { readProfile } from "../../wire/javascript/src/profiles.js";
import { BYTES, Entry, JSON_CODEC, TEXT } from "../../wire/javascript/src/values.js";

/** @type {typeof import("../../wire/javascript/src/index.d.ts")} */
export const declared = { ...errors, BYTES, Client, Entry, JSON: JSON_CODEC, readProfile, TEXT };
