// The JavaScript client against a cluster that `run.py` starts.

import assert from "node:assert/strict";
import net from "node:net";
import { once } from "node:events";
import process from "node:process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as anser from "../../wire/javascript/src/index.js";

// `LOSSY` forwards requests to a node, and loses the responses.
const { RUNTIME, CLOSED_URL: CLOSED = "", LOSSY_URL: LOSSY = "" } = process.env;
const [NODE = ""] = anser.readProfile().urls;
const TIMEOUT_MS = 30_000;

/** The clients and keys of one test. */
class Fixture {
  /** @type {anser.Client[]} */
  clients = [];
  db = this.connect([NODE]);
  texts = this.db.keyspace("carts", anser.TEXT, { consistency: "all" });
  bank = this.db.keyspace("bank", anser.JSON);

  /** @param {string} name */
  constructor(name) {
    this.group = `${RUNTIME}: ${name}`;
    this.key = `{${this.group}}`;
  }

  /** @param {string[]} urls */
  connect(urls, retryForMs = TIMEOUT_MS) {
    const db = new anser.Client({ urls }, { timeoutMs: TIMEOUT_MS, retryForMs });
    this.clients.push(db);
    return db;
  }

  /** @param {string[]} urls */
  bankAt = (urls, retryForMs = TIMEOUT_MS) => this.connect(urls, retryForMs).keyspace("bank", anser.JSON);
}

/**
 * @param {string} name
 * @param {(fixture: Fixture) => Promise<void>} body
 */
function check(name, body) {
  test(name, async () => {
    const fixture = new Fixture(name);
    await body(fixture).finally(() => fixture.clients.forEach((db) => db.close()));
  });
}

/**
 * @template T
 * @param {AsyncIterable<anser.Entry<T>>} entries
 */
async function valuesOf(entries) {
  const values = [];
  for await (const entry of entries) values.push(entry.value);
  return values;
}

/**
 * @template T
 * @param {AsyncGenerator<T, void>} items
 */
async function next(items) {
  const { value } = await items.next();
  assert.ok(value);
  return value;
}

check("any key and value make a round trip", async ({ db }) => {
  const blobs = db.keyspace("default", anser.BYTES);
  const values = { "..": [], "a/../b?c#d e+%41é": [255, 0], "large": Array(300_000).fill(7) };
  for (const [key, bytes] of Object.entries(values)) {
    await blobs.put(key, Uint8Array.from(bytes), { consistency: "all" });
    assert.deepEqual([...await blobs.get(key, { consistency: 1 }) ?? [-1]], bytes);
    assert.equal((await next(blobs.range(undefined, { prefix: key }))).key, key);
    await blobs.delete(key);
    assert.equal(await blobs.get(key), undefined);
  }
});

check("update keeps the expiry", async ({ texts, key }) => {
  await texts.put(key, "a", { ttlMs: 3_600_000 });
  const { expiresAtMs = 0 } = await texts.read(key);
  assert.ok(Math.abs(expiresAtMs - Date.now() - 3_600_000) < 600_000);
  assert.equal(await texts.update(key, (text) => `${text}b`), "ab");
  assert.equal((await texts.read(key)).expiresAtMs, expiresAtMs);
});

check("update starts again if the value expires", async ({ texts, key }) => {
  await texts.put(key, "old", { ttlMs: 1000 });
  const result = await texts.update(key, async (text = "") => {
    while (text && (await texts.read(key)).found) await sleep(100);
    return `${text}new`;
  });
  assert.deepEqual([result, await texts.get(key)], ["new", "new"]);
});

check("a missing context writes nothing", async ({ bank, group, key }) => {
  const written = await bank.put(key, 1, { ifRevision: null });
  const [entry] = await bank.batch([{ op: "get", key }]);
  assert.ok(entry instanceof anser.Entry);
  const refusal = { name: "TypeError", message: /ifRevision/ };
  for (const { context } of [written, entry, await next(bank.range(group))]) {
    await assert.rejects(bank.put(key, 2, { context }), refusal);
    await assert.rejects(bank.delete(key, { context }), refusal);
    await assert.rejects(bank.batch([{ op: "put", key, value: 2, context }]), refusal);
  }
  // @ts-expect-error Null is no context either.
  await assert.rejects(bank.put(key, 2, { context: null }), refusal);
  assert.equal(await bank.get(key), 1);
});

check("siblings need a resolver", async ({ db, texts, key }) => {
  const { context } = await texts.read(key);
  for (const value of "ab") await texts.put(key, value, { context });
  assert.deepEqual((await texts.read(key)).siblings.sort(), ["a", "b"]);
  await assert.rejects(texts.get(key), anser.Conflict);
  const resolved = db.keyspace("carts", anser.TEXT, { resolve: (a, b) => a > b ? a : b, consistency: "all" });
  await resolved.update(key, (text) => `${text}!`);
  assert.equal(await texts.get(key), "b!");
});

check("compare-and-set", async ({ bank, key }) => {
  const first = await bank.put(key, 1, { ifRevision: (await bank.read(key)).revision });
  assert.equal((await bank.read(key)).revision, first.revision);
  const { revision } = await bank.put(key, 2, { ifRevision: first.revision });
  for (const ifRevision of [null, first.revision]) {
    await assert.rejects(bank.put(key, 3, { ifRevision }), { name: "ConditionFailed", revision });
  }
  await assert.rejects(bank.delete(key, { ifRevision: first.revision }), anser.ConditionFailed);
  await bank.delete(key, { ifRevision: revision });
  assert.equal((await bank.read(key)).found, false);
});

check("a linearizable update starts again after another write", async ({ bank, key }) => {
  const result = await bank.update(key, async (number = 0) => {
    if (number === 0) await bank.put(key, 10);
    return number + 1;
  });
  assert.equal(result, 11);
});

check("a batch has a result for each operation", async ({ bank, key }) => {
  const [written, refused, found, , missing] = await bank.batch([
    { op: "put", key, value: 1, ttlMs: 3_600_000 },
    { op: "put", key, value: 2, ifRevision: null },
    { op: "get", key },
    { op: "delete", key },
    { op: "get", key },
  ]);
  assert.ok(refused instanceof anser.ConditionFailed);
  assert.ok(found instanceof anser.Entry && missing instanceof anser.Entry);
  assert.deepEqual([found.value, found.revision, missing.found], [1, written?.revision, false]);
  assert.ok(found.expiresAtMs);
});

check("an atomic batch fails as a whole", async ({ bank, key }) => {
  const batch = bank.batch(
    [{ op: "put", key, value: 1 }, { op: "delete", key: `${key}b`, ifRevision: "1" }],
    { atomic: true },
  );
  await assert.rejects(batch, { name: "ConditionFailed", operation: 1 });
  assert.equal(await bank.get(key), undefined);
});

check("a range follows its cursor", async ({ texts, group, key }) => {
  await texts.batch([..."abcde"].map((value) => ({ op: "put", key: key + value, value })));
  assert.deepEqual(await valuesOf(texts.range(group, { reverse: true, pageSize: 2 })), [..."edcba"]);
  assert.deepEqual(await valuesOf(texts.range(group, { from: "b", to: "d" })), [..."bc"]);
});

check("the watch of a range reports a removal between connections", async (fixture) => {
  const { texts, group, key } = fixture;
  /** @type {net.Socket[]} */
  const sockets = [];
  const proxy = net.createServer((client) => {
    const node = net.connect(Number(new URL(NODE).port), "127.0.0.1");
    sockets.push(client, node);
    client.on("error", () => {}).pipe(node).on("error", () => {}).pipe(client);
  });
  await once(proxy.listen(Number(process.env.SPARE_PORT), "127.0.0.1"), "listening");
  const db = fixture.connect([`http://127.0.0.1:${process.env.SPARE_PORT}`, NODE]);
  await texts.put(key, "a\u2028\n\nb");
  const watch = db.keyspace("carts", anser.TEXT, { consistency: "all" }).watchRange(group);
  assert.equal((await next(watch)).value, "a\u2028\n\nb");
  for (const socket of sockets) socket.destroy();
  proxy.close();
  await texts.delete(key);
  const removal = await next(watch);
  assert.deepEqual([removal.key, removal.found], [key, false]);
  await watch.return();
});

check("a signal ends a waiting watch", async ({ bank, key }) => {
  const controller = new AbortController();
  const watch = bank.watch(key, { signal: controller.signal });
  assert.equal((await next(watch)).found, false);
  await bank.put(key, 1);
  assert.equal((await next(watch)).value, 1);
  setTimeout(() => controller.abort());
  await assert.rejects(watch.next(), { name: "AbortError" });
});

check("return ends a waiting watch or feed", async ({ bank, group, key }) => {
  await bank.put(key, 1);
  for (const items of [bank.watch(key), bank.watchRange(group), bank.feed({ cursor: "now" })]) {
    await items.next();
    const waiting = items.next();
    await sleep(50);
    const ended = items.return().then(() => "ended");
    assert.equal(await Promise.race([ended, sleep(500, "waiting")]), "ended");
    await waiting;
    assert.ok((await items.next()).done);
  }
  assert.equal(await bank.get(key), 1);
});

check("a feed resumes at its cursor", async ({ bank, key }) => {
  for await (const { resyncs: [resync] } of bank.feed()) {
    if (resync && resync.from < resync.to) break;
  }
  const { cursor } = await next(bank.feed({ cursor: "now" }));
  await bank.put(key, 7);
  for await (const { changes } of bank.feed({ cursor })) {
    const change = changes.find((entry) => entry.key === key);
    if (change) return assert.ok(change.value === 7 && change.position);
  }
});

check("a refusal is not a missing key", async ({ db }) => {
  const absent = db.keyspace("absent", anser.TEXT);
  const expected = { name: "Failed", status: 400, type: "unknown-keyspace" };
  await assert.rejects(absent.get("a"), expected);
  await assert.rejects(absent.watch("a").next(), expected);
});

check("an unsent write fails over or fails", async ({ bankAt, key }) => {
  await assert.rejects(bankAt([CLOSED], 100).put(key, 1), anser.Unavailable);
  await bankAt([CLOSED, NODE], 0).put(key, 2);
});

check("the repeat of a write is applied once", async (fixture) => {
  const { bankAt, texts, key } = fixture;
  await bankAt([LOSSY, NODE]).put(key, 1, { ifRevision: null });
  const { context } = await texts.read(key);
  await fixture.connect([LOSSY, NODE]).keyspace("carts", anser.TEXT).put(key, "a", {
    context,
    consistency: "all",
  });
  assert.deepEqual((await texts.read(key)).siblings, ["a"]);
});

check("a lost reply stays unknown after a failure", async ({ bank, bankAt, key }) => {
  await assert.rejects(bankAt([LOSSY, CLOSED], 0).put(key, 1), anser.UnknownOutcome);
  assert.equal(await bank.get(key), 1);
});

check("a repeat learns that its condition has failed", async ({ bank, bankAt, key }) => {
  await bank.put(key, 1);
  const [result] = await bankAt([LOSSY, NODE]).batch([{ op: "put", key, value: 2, ifRevision: null }]);
  assert.ok(result instanceof anser.ConditionFailed);
  assert.equal(await bank.get(key), 1);
});

check("an atomic batch is not repeated", async ({ bankAt, key }) => {
  const batch = bankAt([LOSSY, NODE]).batch([{ op: "put", key, value: 1 }], { atomic: true });
  await assert.rejects(batch, anser.UnknownOutcome);
});

check("the revision of an absent key is a condition", async ({ bank, key }) => {
  const { revision } = await bank.delete(key);
  const refusal = await bank.put(key, 1, { ifRevision: "1" }).catch((error) => error);
  await bank.put(key, 2);
  for (const ifRevision of [revision, refusal.revision]) {
    await assert.rejects(bank.put(key, 3, { ifRevision }), anser.ConditionFailed);
  }
});

check("a mistake writes nothing", async ({ db, bank, key }) => {
  await bank.put(key, 1);
  const blobs = db.keyspace("bank", anser.BYTES);
  const mistakes = [
    // @ts-expect-error The option is misspelled.
    () => bank.put(key, 2, { if_revision: "1" }),
    // @ts-expect-error So is the field.
    () => bank.batch([{ op: "delete", key, revision: "1" }]),
    // @ts-expect-error It is not a duration.
    () => bank.put(key, 2, { ttlMs: null }),
    // @ts-expect-error There is no new value.
    () => blobs.update(key, () => {}),
    // @ts-expect-error These are not bytes.
    () => blobs.put(key, 2),
    // @ts-expect-error The cursor is an option.
    () => bank.feed("now"),
    // @ts-expect-error The group comes first.
    () => bank.range({ prefix: key }).next(),
  ];
  for (const mistake of mistakes) await assert.rejects(async () => await mistake(), TypeError);
  assert.equal(await bank.get(key), 1);
});

check("an infinite TTL overrides the keyspace's", async ({ bank, key }) => {
  await bank.put(key, 1);
  assert.ok((await bank.read(key)).expiresAtMs);
  await bank.put(key, 1, { ttlMs: Infinity });
  assert.equal((await bank.read(key)).expiresAtMs, undefined);
});
