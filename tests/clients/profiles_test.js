// The profiles that the JavaScript client reads or refuses. `profiles.json` has the cases of both clients.

import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import * as anser from "../../wire/javascript/src/index.js";

const CASES = JSON.parse(readFileSync(new URL("profiles.json", import.meta.url), "utf8"));

/**
 * @param {Record<string, string>} files
 * @param {number} [port]
 */
function read(files, port) {
  const directory = mkdtempSync(join(tmpdir(), "anser-"));
  try {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
    return anser.readProfile({ path: join(directory, "client.toml"), port });
  } finally {
    rmSync(directory, { recursive: true });
  }
}

test("every spelling has the same addresses", () => {
  for (const text of CASES.valid) {
    assert.deepEqual(read({ "client.toml": text, "dev.json": "" }).urls, CASES.urls, text);
  }
});

test("a mistake is named", () => {
  for (const [text, pattern] of CASES.invalid) {
    assert.throws(() => read({ "client.toml": text }, 7480), new RegExp(`client.toml: .*${pattern}`), text);
  }
});

test("the profile of another cluster has TLS and the default port", () => {
  const tls = `[tls]\nca = 'a#=.pem'\ncert = "a#=.pem"\nkey = "a#=.pem"`;
  const files = { "client.toml": CASES.valid[0] + tls, "a#=.pem": "pem" };
  assert.equal(read(files, 443).urls[0], "https://[::1]:443");
  assert.deepEqual(read(files), {
    urls: ["https://[::1]:7480", "https://n2.example.net:7480"],
    tls: { ca: "pem", cert: "pem", key: "pem" },
  });
});
