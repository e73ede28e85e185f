// Six writers and three followers of one cart, for `run.py`. The writers stop when stdin is closed.
//
// Each line of the output is a kind of report and its items.

import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import * as anser from "../../wire/javascript/src/index.js";

const WRITERS = 6;
const PAUSE_MS = 300;
const GROUP = process.argv[2] ?? "";
const KEY = `{${GROUP}}cart`;
const { urls } = anser.readProfile();

/** @type {(a: string[], b: string[]) => string[]} */
const resolve = (a, b) => [...new Set([...a, ...b])];
/** @type {(kind: string, items?: string[]) => void} */
const report = (kind, items = []) => console.log(JSON.stringify([kind, items]));

let isStopped = false;
process.stdin.on("end", () => isStopped = true).resume();

/** @param {number} writer */
async function write(writer) {
  const first = writer % urls.length;
  const db = new anser.Client({ urls: [...urls.slice(first), ...urls.slice(0, first)] });
  const carts = db.keyspace("carts", anser.JSON, { resolve });
  for (let number = 0; !isStopped; number++) {
    const item = `${writer}-${number}`;
    try {
      await carts.update(KEY, (cart = []) => [...cart, item]);
      report("added", [item]);
    } catch (error) {
      if (error instanceof anser.Unavailable) report("failed", [item]);
      else if (!(error instanceof anser.UnknownOutcome)) throw error;
    }
    await sleep(PAUSE_MS);
  }
  db.close();
}

/**
 * @param {string} kind
 * @param {AsyncIterable<anser.Entry<string[]>> | Iterable<anser.Entry<string[]>>} entries
 */
async function follow(kind, entries) {
  for await (const entry of entries) {
    if (entry.key === KEY) report(kind, entry.value);
  }
}

const db = new anser.Client({ urls }, { retryForMs: 180_000 });
const carts = db.keyspace("carts", anser.JSON, { resolve, consistency: "quorum" });
follow("watch", carts.watch(KEY));
follow("range", carts.watchRange(GROUP));
Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer))).then(() => report("stopped"));
for await (const batch of carts.feed()) await follow("feed", batch.changes);
