// The errors of requests. A write that throws has either `Failed`, or an `UnknownOutcome`.

/**
 * @typedef {object} Problem
 * @property {number} [status]
 * @property {string} [type]
 * @property {string} [detail]
 * @property {string} [revision]
 * @property {number} [operation]
 * @property {number} [arrived_at_ms]
 * @property {boolean} [forgotten]
 */

export const TYPE_PREFIX = "urn:anser:problem:";

/** A request did not succeed. The fields are undefined unless a response has supplied them. */
export class AnserError extends Error {
  /**
   * @param {string} message
   * @param {Problem} [problem]
   */
  constructor(message, problem = {}) {
    super(message);
    this.name = new.target.name;
    this.status = problem.status;
    /** The cause, such as `unknown-keyspace`. */
    this.type = problem.type?.replace(TYPE_PREFIX, "");
    /** The key's current revision, after a failed condition. Null if it is absent, as `ifRevision` expects. */
    this.revision = problem.revision ?? null;
    /** The position of the operation that has failed a whole batch. */
    this.operation = problem.operation;
    /** The node's Unix time, if it has refused the time of the request. */
    this.arrivedAtMs = problem.arrived_at_ms;
    /** Whether the key has forgotten the write's time, so that no further repeat can learn its outcome. */
    this.isForgotten = problem.forgotten ?? false;
  }
}

/** The request had no effect, and never will. */
export class Failed extends AnserError {}

/** No node could serve the request. It is safe to repeat later. */
export class Unavailable extends Failed {}

/** The key does not have the required revision. */
export class ConditionFailed extends Failed {}

/** The key has siblings, and its keyspace handle has no resolver. */
export class Conflict extends Failed {}

/** The write may have been applied, or may still be. */
export class UnknownOutcome extends AnserError {}

/**
 * Classifies an error that a node has reported.
 * @param {Problem & {status: number}} problem
 * @param {boolean} isWrite
 * @returns {AnserError}
 */
export function fromProblem(problem, isWrite) {
  const { status, detail = `HTTP status ${status}` } = problem;
  if (status === 504 && isWrite) return new UnknownOutcome(detail, problem);
  if ([408, 503, 504].includes(status)) return new Unavailable(detail, problem);
  if (status === 412) return new ConditionFailed(detail, problem);
  return new Failed(detail, problem);
}

/**
 * Classifies the error of a proxy. It may have forwarded the request, even if the status is 503.
 * @param {URL} url
 * @param {number} status
 * @param {boolean} isWrite
 * @returns {AnserError}
 */
export function fromForeignStatus(url, status, isWrite) {
  const message = `${url.origin}: HTTP status ${status}; check that this address leads to a node's HTTP API`;
  if (status >= 500 && isWrite) {
    return new UnknownOutcome(`${message}; the write may have been applied`, { status });
  }
  if (status >= 500 || status === 408 || status === 429) return new Unavailable(message, { status });
  return new Failed(message, { status });
}
