// Follows the server-sent events of a watch from node to node.
//
// Invariant: the reports add up to the current state, also if keys were removed between two connections.

import { setTimeout as sleep } from "node:timers/promises";
import { fromProblem, Unavailable } from "./errors.js";

/** @import { Response } from "./transport.js" */
/** @import { Call, Nodes } from "./retries.js" */
/** @import { EntryJson } from "./values.js" */

/** An idle stream has a comment at least this often. */
const SILENCE_MAX_MS = 15_000;
const RECONNECT_PAUSE_MS = 250;

/**
 * Runs until it is closed or aborted, or until no node serves the watch.
 * @param {Nodes} nodes
 * @param {Pick<Call, "path" | "parameters" | "signal">} call
 * @param {string} completingEvent It completes the current state. A connection that has sent it has served.
 * @returns {AsyncGenerator<EntryJson, never>}
 */
export async function* follow(nodes, call, completingEvent) {
  /** The reported keys that exist, each with the report of its removal. @type {Map<string, EntryJson>} */
  const known = new Map();
  let failures = 0;
  let failingSince = 0;
  while (true) {
    const { response, node } = await nodes.send({
      ...call,
      method: "GET",
      isStream: true,
      extraMs: SILENCE_MAX_MS,
    });
    const unconfirmed = new Map(known);
    let hasServed = false;
    let error;
    for await (const { name, data } of readEvents(response)) {
      const event = JSON.parse(data);
      hasServed ||= name === completingEvent;
      if (name === "problem") {
        error = fromProblem(event, false);
        if (error instanceof Unavailable) break;
        throw error;
      } else if (name === "listed") {
        for (const id of unconfirmed.keys()) known.delete(id);
        yield* unconfirmed.values();
      } else if (name === "message") {
        const { key, key_base64, found } = event;
        const id = JSON.stringify([key, key_base64]);
        unconfirmed.delete(id);
        if (found) known.set(id, { key, key_base64 });
        else known.delete(id);
        yield event;
      }
    }
    call.signal?.throwIfAborted();
    nodes.avoid(node);
    failures = hasServed ? 0 : failures + 1;
    if (failures === 1) failingSince = performance.now();
    if (nodes.isExhausted(failures, failingSince)) {
      throw error ??
        new Unavailable(`${node.url.origin}: the watch keeps ending early; check the node and any proxy`);
    }
    await sleep(RECONNECT_PAUSE_MS, undefined, { signal: call.signal });
  }
}

/**
 * Yields the events that have data, until the connection ends or breaks.
 * @param {Response} response
 */
async function* readEvents(response) {
  const decoder = new TextDecoder();
  let pending = "";
  try {
    for await (const chunk of response.chunks) {
      pending += decoder.decode(chunk, { stream: true });
      // Otherwise each chunk of a large event would search all earlier ones.
      if (!chunk.includes("\n")) continue;
      const blocks = pending.split("\n\n");
      pending = blocks.pop() ?? "";
      for (const block of blocks) {
        const data = field(block, "data:");
        if (data) yield { name: field(block, "event:") ?? "message", data };
      }
    }
  } catch {
    // The caller connects again, whatever has ended the stream.
  }
}

/**
 * @param {string} block
 * @param {string} prefix
 */
function field(block, prefix) {
  return block.split("\n").find((line) => line.startsWith(prefix))?.slice(prefix.length).trim();
}
