// The JavaScript client against a node whose API has TLS. `run.py` starts it.

import assert from "node:assert/strict";
import process from "node:process";
import { test } from "node:test";
import * as anser from "../../wire/javascript/src/index.js";

const { RUNTIME = "", TLS_PROFILE: path, TLS_PORT, TLS_CA: ca } = process.env;
const port = Number(TLS_PORT);

test("a profile logs in with its certificate", async () => {
  const db = new anser.Client(anser.readProfile({ path, port, ca }), { timeoutMs: 30_000 });
  const texts = db.keyspace("default", anser.TEXT);
  await texts.put(RUNTIME, "secret");
  assert.equal(await texts.get(RUNTIME), "secret");
  db.close();
});

test("a write to an untrusted node fails", async () => {
  const db = new anser.Client(anser.readProfile({ path, port }), { retryForMs: 0 });
  await assert.rejects(db.keyspace("default", anser.TEXT).put(RUNTIME, "leaked"), anser.Unavailable);
  db.close();
});
