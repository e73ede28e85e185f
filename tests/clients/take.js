// Workers that each store a value and take it with an atomic batch, for `run.py`, until stdin is closed.
//
// Each line of the output is a kind of report and its items.

import assert from "node:assert/strict";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import * as anser from "../../wire/javascript/src/index.js";

const WORKERS = 8;
const PAUSE_MS = 100;
const NAME = process.argv[2] ?? "";

/** @type {(kind: string, ...items: string[]) => void} */
const report = (kind, ...items) => console.log(JSON.stringify([kind, items]));

let isStopped = false;
process.stdin.on("end", () => isStopped = true).resume();

// One node, and no retries, so that each call is one request.
const db = new anser.Client({ urls: anser.readProfile().urls.slice(0, 1) }, { retryForMs: 0 });
const bank = db.keyspace("bank", anser.JSON);

/** @param {number} worker */
async function work(worker) {
  for (let number = 0; !isStopped; number++) {
    const key = `${NAME}-${worker}-${number}`;
    try {
      await bank.put(key, number);
    } catch (error) {
      if (!(error instanceof anser.Unavailable || error instanceof anser.UnknownOutcome)) throw error;
      await sleep(PAUSE_MS);
      continue;
    }
    const started = performance.now();
    try {
      const [entry] = await bank.batch([{ op: "get", key }, { op: "delete", key }], { atomic: true });
      assert.ok(entry instanceof anser.Entry && entry.value === number);
      report("taken", `${(performance.now() - started) / 1000}`);
    } catch (error) {
      if (error instanceof anser.UnknownOutcome) report("unknown", `${key}: ${error}`);
      else if (!(error instanceof anser.Unavailable)) throw error;
    }
  }
}

await Promise.all(Array.from({ length: WORKERS }, (_, worker) => work(worker)));
db.close();
report("stopped");
