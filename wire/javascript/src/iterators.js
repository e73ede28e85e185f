// Lets `return()` end a generator that waits. By itself, it would queue behind the pending `next()`.

/**
 * Runs the generator of `start`, whose signal is aborted by `return()` and by the caller's `signal`.
 * @template T
 * @param {AbortSignal | undefined} signal
 * @param {(signal: AbortSignal) => AsyncGenerator<T, void>} start
 * @returns {AsyncGenerator<T, void>}
 */
export function interruptible(signal, start) {
  const controller = new AbortController();
  const forwardAbort = () => controller.abort(signal?.reason);
  let isClosed = false;
  async function* run() {
    if (signal?.aborted) forwardAbort();
    signal?.addEventListener("abort", forwardAbort);
    try {
      yield* start(controller.signal);
    } catch (error) {
      if (!isClosed) throw error;
    } finally {
      signal?.removeEventListener("abort", forwardAbort);
    }
  }
  const items = run();
  const close = items.return.bind(items);
  items.return = (value) => {
    isClosed = true;
    controller.abort();
    return close(value);
  };
  return items;
}
