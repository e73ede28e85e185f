// Parses the TOML of a profile. Not a library, so that the package works from a checkout without installing.
//
// Deliberately absent: multi-line strings, fractions, dates and arrays of tables, which are errors.

/** A comment, a string, a bare word, or any other character. JavaScript counts a byte-order mark as a space. */
const TOKEN = /#.*|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[\w-]+|\S/g;

/**
 * Returns each setting by its full name, such as `tls.ca`. Throws an error that names the line.
 * @param {string} text
 */
export function parseToml(text) {
  return new Parser(text).document();
}

class Parser {
  /** @type {Map<string, unknown>} */
  #settings = new Map();
  #tokens;
  #position = 0;
  #text;

  /** @param {string} text */
  constructor(text) {
    this.#text = text;
    this.#tokens = [...text.matchAll(TOKEN)].filter(([token]) => !token.startsWith("#"));
  }

  document() {
    let prefix = "";
    while (this.#position < this.#tokens.length) {
      if (this.#accept("[")) {
        prefix = `${this.#name()}.`;
        this.#expect("]");
      } else {
        this.#setting(prefix);
      }
    }
    return this.#settings;
  }

  /** @param {string} prefix */
  #setting(prefix) {
    const name = prefix + this.#name();
    if (this.#settings.has(name)) throw this.#error(`${name} is given twice`);
    this.#expect("=");
    if (this.#accept("{")) this.#list("}", () => this.#setting(`${name}.`));
    else this.#settings.set(name, this.#value());
  }

  #name() {
    const parts = [];
    do {
      const token = this.#next();
      parts.push(/^[\w-]+$/.test(token) ? token : this.#string(token, "expected a name"));
    } while (this.#accept("."));
    return parts.join(".");
  }

  /** @returns {unknown} */
  #value() {
    if (this.#accept("[")) return this.#list("]", () => this.#value());
    const token = this.#next();
    if (/^(true|false|0|[1-9]\d*)$/.test(token)) return JSON.parse(token);
    return this.#string(token, "expected a value; put a string in quotes");
  }

  /**
   * @param {string} end
   * @param {() => unknown} item
   */
  #list(end, item) {
    const items = [];
    while (!this.#accept(end)) {
      items.push(item());
      if (this.#accept(end)) break;
      this.#expect(",");
    }
    return items;
  }

  /**
   * @param {string} token
   * @param {string} complaint
   * @returns {string}
   */
  #string(token, complaint) {
    if (!/^["'].+/s.test(token)) throw this.#error(complaint);
    if (token.startsWith("'")) return token.slice(1, -1);
    try {
      return JSON.parse(token);
    } catch {
      throw this.#error("invalid escape; put a path with backslashes in single quotes");
    }
  }

  #next() {
    return this.#tokens[this.#position++]?.[0] ?? "";
  }

  /** @param {string} token */
  #accept(token) {
    const isNext = this.#tokens[this.#position]?.[0] === token;
    if (isNext) this.#position++;
    return isNext;
  }

  /** @param {string} token */
  #expect(token) {
    if (this.#next() !== token) throw this.#error(`expected ${token}`);
  }

  /** @param {string} message It concerns the latest token. */
  #error(message) {
    const before = this.#text.slice(0, this.#tokens[this.#position - 1]?.index);
    return new SyntaxError(`line ${before.split("\n").length}: ${message}`);
  }
}
