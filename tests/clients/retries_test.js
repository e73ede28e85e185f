// The JavaScript client against scripted servers, for the failures that real nodes cannot produce on demand.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as anser from "../../wire/javascript/src/index.js";
import { readBody, Transport } from "../../wire/javascript/src/transport.js";
import { Turns } from "../../wire/javascript/src/turns.js";

const BUSY = { status: 503, type: "urn:anser:problem:node-busy" };
const UNKNOWN = { status: 504, type: "urn:anser:problem:unknown-outcome" };
const FORGOTTEN = { ...UNKNOWN, forgotten: true };
const MISMATCH = { status: 412, type: "urn:anser:problem:condition-failed" };
const DENIED = { status: 403, type: "urn:anser:problem:not-allowed" };
const NODE_TIME_MS = 1_000_000_000_000;
const WRONG_TIME = { status: 503, type: "urn:anser:problem:bad-clock", arrived_at_ms: NODE_TIME_MS };
/** As a status: the server closes the connection. */
const NO_ANSWER = 0;
const DONE = { status: 200 };

let skippedMs = 0;
const now = performance.now.bind(performance);
performance.now = () => now() + skippedMs;
const dateNow = Date.now;
Date.now = () => dateNow() + skippedMs;

/** The servers and clients of one test. */
class Fixture {
  /** The URL of each request. @type {string[]} */
  asked = [];
  /** The chunks of the requests' bodies. @type {string[]} */
  bodies = [];
  /** The `timeout` of the latest request. */
  timeoutMs = Infinity;
  /** The `attempt` and the time of each request that had them. @type {[string, number][]} */
  attempts = [];
  /** @type {{close: () => void}[]} */
  open = [];

  /**
   * Starts a server with one response, which advances the clock by `takesMs`. It refuses the first request
   * for `busyKey`. Returns its URL.
   * @param {number} status
   * @param {unknown} body
   * @param {string} [busyKey]
   */
  async serve(status, body, takesMs = 0, busyKey) {
    const server = http.createServer((request, response) => {
      const url = `http://${request.headers.host}`;
      this.asked.push(url);
      const query = new URL(request.url ?? "", url).searchParams;
      this.timeoutMs = parseInt(query.get("timeout") ?? "");
      const attempt = query.get("attempt");
      if (attempt) this.attempts.push([attempt, Number(request.headers["anser-first-sent-at-ms"])]);
      skippedMs += takesMs;
      if (status === NO_ANSWER) return void response.destroy();
      const isBusy = busyKey !== undefined && request.url?.includes(busyKey);
      if (isBusy) busyKey = undefined;
      const content = isBusy ? BUSY : body;
      response.statusCode = isBusy ? 503 : status;
      request.on("end", () => response.end(typeof content === "string" ? content : JSON.stringify(content)));
      request.on("data", (chunk) => this.bodies.push(String(chunk)));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    this.open.push(server);
    const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
    return `http://127.0.0.1:${port}`;
  }

  /** @param {string[]} urls */
  connect(...urls) {
    const db = new anser.Client({ urls }, { timeoutMs: 30_000, retryForMs: 0 });
    this.open.unshift(db);
    return db.keyspace("bank", anser.JSON);
  }
}

/**
 * @param {string} name
 * @param {(fixture: Fixture) => Promise<void>} body
 */
function check(name, body) {
  test(name, async () => {
    const fixture = new Fixture();
    await body(fixture).finally(() => fixture.open.forEach((resource) => resource.close()));
  });
}

/**
 * @param {string[]} keys
 * @returns {anser.Operation<number>[]}
 */
function puts(keys) {
  return keys.map((key) => ({ op: "put", key, value: 1 }));
}

check("the 503 of a proxy is unknown", async (fixture) => {
  const bank = fixture.connect(await fixture.serve(503, "upstream reset"));
  await assert.rejects(bank.put("a", 1), anser.UnknownOutcome);
  await assert.rejects(bank.get("a"), anser.Unavailable);
  await assert.rejects(fixture.connect(await fixture.serve(503, BUSY)).put("a", 1), anser.Unavailable);
});

check("an upload that makes progress may outlast the limit on silence", async (fixture) => {
  const body = new Uint8Array(64 * 2 ** 20);
  const server = http.createServer(async (request, response) => {
    let bytes = 0;
    let pauses = 0;
    for await (const chunk of request) {
      bytes += chunk.length;
      for (; pauses < Math.min(30, bytes >> 20); pauses++) await sleep(100);
    }
    response.writeHead(bytes === body.length ? 200 : 400).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const transport = new Transport(undefined);
  fixture.open.push(transport, server);
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const limits = { connectMaxMs: 30_000, silenceMaxMs: 2500 };
  const exchange = { method: "PUT", path: "/", headers: {}, body, ...limits };
  assert.equal((await transport.send(new URL(`http://127.0.0.1:${port}`), exchange)).status, 200);
});

check("a put sends the value that its buffer had at the call", async (fixture) => {
  const db = new anser.Client({ urls: [await fixture.serve(504, UNKNOWN), await fixture.serve(200, {})] });
  fixture.open.unshift(db);
  const buffer = Uint8Array.of(97);
  const putting = db.keyspace("files", anser.BYTES).put("a", buffer);
  buffer.fill(98);
  await putting;
  assert.deepEqual(fixture.bodies, ["a", "a"]);
});

check("a write is repeated after an attempt of any length", async (fixture) => {
  await fixture.connect(await fixture.serve(504, UNKNOWN, 40_000), await fixture.serve(200, {})).put("a", 1);
  assert.deepEqual(fixture.attempts.map(([kind]) => kind), ["first", "repeat"]);
});

check("the repeats end once the key has forgotten the write", async (fixture) => {
  const urls = [await fixture.serve(504, UNKNOWN), await fixture.serve(504, FORGOTTEN)];
  await assert.rejects(
    fixture.connect(...urls, await fixture.serve(200, {})).put("a", 1),
    anser.UnknownOutcome,
  );
  assert.deepEqual(fixture.asked, urls);
});

check("only a failed condition resolves a doubt", async (fixture) => {
  const unknown = await fixture.serve(504, UNKNOWN);
  for (const problem of [MISMATCH, DENIED]) {
    const error = problem === MISMATCH ? anser.ConditionFailed : anser.UnknownOutcome;
    await assert.rejects(fixture.connect(unknown, await fixture.serve(400, problem)).put("a", 1), error);
    const bank = fixture.connect(unknown, await fixture.serve(200, { results: [problem] }));
    assert.ok((await bank.batch(puts(["a"])))[0] instanceof error);
  }
});

check("a burst takes turns, and the later requests avoid a failed node", async (fixture) => {
  const failing = await fixture.serve(503, BUSY);
  const bank = fixture.connect(failing, await fixture.serve(200, {}));
  await Promise.all(Array.from({ length: 300 }, () => bank.put("a", 1)));
  // The first failures pass their turns on before the node is avoided.
  const refusals = fixture.asked.filter((url) => url === failing).length;
  assert.ok(refusals <= 2 * 64, `${refusals}`);
});

check("a request at the end of a long burst is retried", async (fixture) => {
  const db = new anser.Client({ urls: [await fixture.serve(200, {}, 50, "k999")] }, { timeoutMs: 30_000 });
  fixture.open.unshift(db);
  const bank = db.keyspace("bank", anser.JSON);
  await Promise.all(Array.from({ length: 1000 }, (_, number) => bank.put(`k${number}`, 1)));
  assert.equal(fixture.asked.length, 1001);
});

check("waiting requests fail unsent only if the nodes are silent", async (fixture) => {
  for (const status of [NO_ANSWER, 503]) {
    fixture.asked = [];
    const bank = fixture.connect(await fixture.serve(status, BUSY, 200));
    await Promise.all(Array.from({ length: 500 }, () => assert.rejects(bank.get("a"), anser.Unavailable)));
    assert.equal(fixture.asked.length < 300, status === NO_ANSWER, `${fixture.asked.length}`);
  }
});

check("batches that wait for a value leave the turns to other requests", async (fixture) => {
  const server = http.createServer((request, response) => request.method === "GET" && response.end("7"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const db = new anser.Client({ urls: [`http://127.0.0.1:${port}`] });
  fixture.open.push(db, server);
  const bank = db.keyspace("bank", anser.JSON);
  for (let count = 0; count < 100; count++) {
    bank.batch([{ op: "get", key: "a" }, { op: "delete", key: "a" }], { atomic: true }).catch(() => {});
  }
  assert.equal(await bank.get("a"), 7);
});

test("an aborted request gives up its place in the queue", async () => {
  const turns = new Turns(1);
  const end = await turns.take();
  const controller = new AbortController();
  const [aborted, next] = [turns.take(controller.signal), turns.take()];
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  end();
  await next;
});

check("a repeat carries the time of the first attempt in doubt", async (fixture) => {
  const busy = await fixture.serve(503, BUSY, 40_000);
  const unknown = [await fixture.serve(504, UNKNOWN, 2000), await fixture.serve(504, UNKNOWN, 2000)];
  await fixture.connect(busy, ...unknown, await fixture.serve(200, { results: [DONE] })).batch(puts(["a"]));
  const [refusedMs = 0, inDoubtMs = 0] = fixture.attempts.map(([, sentAtMs]) => sentAtMs);
  assert.ok(inDoubtMs >= refusedMs + 40_000);
  const later = ["first", "repeat", "repeat"].map((kind) => [kind, inDoubtMs]);
  assert.deepEqual(fixture.attempts, [["first", refusedMs], ...later]);
});

check("a refused time corrects the clock for a first attempt, but not for a repeat", async (fixture) => {
  const refusing = await fixture.serve(503, WRONG_TIME);
  const healthy = await fixture.serve(200, {});
  await fixture.connect(refusing, healthy).put("a", 1);
  assert.deepEqual(fixture.asked, [refusing, refusing, refusing, refusing, healthy]);
  for (const [, sentAtMs] of fixture.attempts.slice(1)) assert.ok(Math.abs(sentAtMs - NODE_TIME_MS) < 60_000);
  fixture.attempts = [];
  const bank = fixture.connect(await fixture.serve(504, UNKNOWN), refusing, healthy);
  await bank.put("a", 1);
  const repeat = ["repeat", fixture.attempts[0]?.[1]];
  assert.deepEqual(fixture.attempts.slice(1), [repeat, repeat]);
  await bank.put("a", 2);
  assert.ok(Math.abs(Number(fixture.attempts.at(-1)?.[1]) - NODE_TIME_MS) < 60_000);
});

check("only a batch that hands over data omits the default timeout", async (fixture) => {
  const url = await fixture.serve(503, BUSY);
  const byDefault = new anser.Client({ urls: [url] }, { retryForMs: 0 });
  fixture.open.unshift(byDefault);
  const bank = byDefault.keyspace("bank", anser.JSON);
  /** @type {(keyspace: typeof bank, operations: anser.Operation<number>[], atomic: boolean) => Promise<boolean>} */
  const hasTimeout = async (keyspace, operations, atomic) => {
    await assert.rejects(keyspace.batch(operations, { atomic }), anser.Unavailable);
    return !Number.isNaN(fixture.timeoutMs);
  };
  /** @type {anser.Operation<number>[]} */
  const take = [{ op: "get", key: "a" }, { op: "delete", key: "a" }];
  assert.equal(await hasTimeout(bank, take, true), false);
  assert.equal(await hasTimeout(bank, take, false), true);
  assert.equal(await hasTimeout(bank, [...take.toReversed(), { op: "delete", key: "b" }], true), true);
  assert.equal(await hasTimeout(fixture.connect(url), take, true), true);
});

check("a batch whose operations wait is not repeated", async (fixture) => {
  const first = await fixture.serve(504, UNKNOWN);
  const second = await fixture.serve(200, { results: [DONE, DONE] });
  for (const keys of [["a", "a"], Array.from({ length: 257 }, (_, number) => `${number}`)]) {
    await assert.rejects(fixture.connect(first, second).batch(puts(keys)), anser.UnknownOutcome);
  }
  await fixture.connect(first, second).batch(puts(["a", "b"]));
  assert.deepEqual(fixture.asked, [first, first, first, second]);
});

check("slow failures do not hide the last node", async (fixture) => {
  const slow = [await fixture.serve(503, BUSY, 40_000), await fixture.serve(503, BUSY, 40_000)];
  assert.equal(await fixture.connect(...slow, await fixture.serve(200, "7")).get("a"), 7);
});

check("a batch leaves a failing node", async (fixture) => {
  const refusing = await fixture.serve(200, { results: [BUSY, BUSY] });
  const failing = await fixture.serve(200, { results: [DONE, BUSY] });
  const healthy = await fixture.serve(200, { results: [DONE, DONE] });
  const bank = fixture.connect(refusing, failing, healthy);
  const results = await bank.batch(puts(["a", "b"]));
  assert.deepEqual(results.map((result) => result instanceof anser.Unavailable), [false, true]);
  await bank.batch(puts(["a", "b"]));
  assert.deepEqual(fixture.asked, [refusing, failing, healthy]);
});

check("a watch that never completes its listing ends", async (fixture) => {
  const events = `data: {"key":"a"}\n\nevent: problem\ndata: ${JSON.stringify(BUSY)}\n\n`;
  const watch = fixture.connect(await fixture.serve(200, events), await fixture.serve(200, events))
    .watchRange("g");
  assert.equal((await watch.next()).value?.key, "a");
  assert.equal((await watch.next()).value?.key, "a");
  await assert.rejects(watch.next(), anser.Unavailable);
});

check("a feed outlasts a few long waits for replicas", async (fixture) => {
  const db = new anser.Client({ urls: [await fixture.serve(503, BUSY, 10_000)] });
  fixture.open.unshift(db);
  await assert.rejects(db.keyspace("bank", anser.JSON).feed().next(), anser.Unavailable);
  assert.equal(fixture.asked.length, 5);
});

test("a request on a reused connection that closes is not sent again", async () => {
  let requests = 0;
  const server = http.createServer((_, response) => ++requests === 2 ? response.destroy() : response.end());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const transport = new Transport(undefined);
  const exchange = { method: "POST", path: "/", headers: {}, connectMaxMs: 30_000, silenceMaxMs: 30_000 };
  const send = async () =>
    await readBody(await transport.send(new URL(`http://127.0.0.1:${port}`), exchange));
  try {
    await send();
    await sleep(50);
    await assert.rejects(send(), { code: "ECONNRESET" });
    assert.equal(requests, 2);
  } finally {
    transport.close();
    server.close();
  }
});
