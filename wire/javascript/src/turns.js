// Limits the requests that a client has in flight.

/** @typedef {() => boolean} Waiter Passes a turn to a request. Returns whether that still wants it. */

/** A semaphore, whose waiters are served in their order of arrival. */
export class Turns {
  #free;
  /** The later waiters, in their order of arrival. @type {Waiter[]} */
  #back = [];
  /** The earlier waiters, in reverse order. @type {Waiter[]} */
  #front = [];

  /** @param {number} count */
  constructor(count) {
    this.#free = count;
  }

  /**
   * Waits for a turn. Returns the function that ends it.
   * @param {AbortSignal} [signal]
   */
  async take(signal) {
    signal?.throwIfAborted();
    if (this.#free > 0) this.#free--;
    else await this.#wait(signal);
    return () => this.#passOn();
  }

  /** @param {AbortSignal | undefined} signal */
  #wait(signal) {
    return new Promise((resolve, reject) => {
      const abort = () => reject(signal?.reason);
      signal?.addEventListener("abort", abort);
      this.#back.push(() => {
        signal?.removeEventListener("abort", abort);
        resolve(undefined);
        return !signal?.aborted;
      });
    });
  }

  #passOn() {
    while (this.#front.length + this.#back.length > 0) {
      if (this.#front.length === 0) this.#front = this.#back.splice(0).reverse();
      if (this.#front.pop()?.()) return;
    }
    this.#free++;
  }
}
