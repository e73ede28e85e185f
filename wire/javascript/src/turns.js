// Limits the requests that a client has in flight.

/** A semaphore, whose waiters are served in their order of arrival. */
export class Turns {
  #free;
  /** @type {Set<() => void>} */
  #waiters = new Set();

  /** @param {number} count */
  constructor(count) {
    this.#free = count;
  }

  /** Waits for a turn. Returns the function that ends it. */
  async take() {
    if (this.#free > 0) this.#free--;
    else await new Promise((resolve) => this.#waiters.add(() => resolve(undefined)));
    return () => this.#passOn();
  }

  #passOn() {
    const [next] = this.#waiters;
    if (next) {
      this.#waiters.delete(next);
      next();
    } else {
      this.#free++;
    }
  }
}
