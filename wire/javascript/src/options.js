// Checks the names of options, so that a misspelled condition or TTL is never ignored.

/** Elsewhere a null would be sent as the text `null`, or as a TTL of zero. */
const NULLABLE = ["ifRevision", "cursor"];
const NO_CONTEXT = "the context is missing, as in the entries of ranges and feeds, and some results in a " +
  "linearizable keyspace; use ifRevision, update or the context of read, or omit it to overwrite the key";

/**
 * @param {object} options
 * @param {string[]} names
 */
export function checkOptions(options, names) {
  const expected = `expected an object with any of ${names.join(", ")}`;
  if (typeof options !== "object") throw new TypeError(expected);
  for (const [name, value] of Object.entries(options)) {
    if (!names.includes(name)) throw new TypeError(`there is no option ${name}; ${expected}`);
    // It would make the write a blind one.
    if (name === "context" && (value === undefined || value === null)) throw new TypeError(NO_CONTEXT);
    if (value === null && !NULLABLE.includes(name)) throw new TypeError(`${name} is null; omit it instead`);
  }
}
