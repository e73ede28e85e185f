// The addresses of a cluster and the credentials for it, and the profiles that hold them.

import { existsSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, resolve } from "node:path";
import process from "node:process";

/**
 * @typedef {object} Cluster
 * @property {string[]} urls Such as `https://n1.example.net:7480`, nearest first.
 * @property {{ca?: string, cert?: string, key?: string}} [tls] The contents of PEM files.
 * @property {{name: string, password: string}} [login]
 */

/** The parts of TOML that matter in a profile: a comment, a string, a table's header, or a setting's name. */
const TOKEN = /#.*|("(?:[^"\\\n]|\\.)*")|'([^'\n]*)'|^[ \t]*\[\s*(\w+)\s*\]|(\w+)\s*=/gm;

/**
 * Reads a profile, by default that of the `anser` command.
 *
 * A profile lacks the `port` of the HTTP API, so only that of `anser dev` works without one. The file `ca`
 * verifies the API's certificate, if the cluster's CA has not issued it.
 * @param {{path?: string, port?: number, ca?: string}} [options]
 * @returns {Cluster}
 */
export function readProfile({ path = defaultPath(), port, ca } = {}) {
  const settings = parseStrings(readFileSync(path, "utf8"));
  /** @param {string} name */
  const setting = (name) => {
    const strings = settings.get(name);
    if (!strings?.length) throw new Error(`profile ${path}: ${name} is missing`);
    return strings;
  };
  /** @param {string} name */
  const readPem = (name) => readFileSync(resolve(dirname(path), expandHome(setting(name).join())), "utf8");

  const addresses = setting("cluster.addresses");
  if (port !== undefined) {
    const urls = addresses.map((address) => `https://${address.replace(/\d+$/, String(port))}`);
    const trusted = ca === undefined ? readPem("tls.ca") : readFileSync(ca, "utf8");
    return { urls, tls: { ca: trusted, cert: readPem("tls.cert"), key: readPem("tls.key") } };
  }
  if (!existsSync(join(dirname(path), "dev.json"))) {
    throw new Error(`profile ${path}: pass \`port\`, the port of the nodes' \`[listen] api\``);
  }
  return { urls: addresses.map((address) => `http://${address.replace(/\d+$/, (quic) => `${+quic + 1}`)}`) };
}

function defaultPath() {
  const { ANSER_PROFILE, XDG_CONFIG_HOME } = process.env;
  if (ANSER_PROFILE) return expandHome(ANSER_PROFILE);
  const config = XDG_CONFIG_HOME || expandHome("~/.config");
  const path = ["anser-dev/client.toml", join(config, "anser/client.toml")].find((file) => existsSync(file));
  if (!path) {
    throw new Error("no profile found; start a local cluster with `anser dev`, or set ANSER_PROFILE");
  }
  return path;
}

/** @param {string} path */
function expandHome(path) {
  return path.replace(/^(~|\$HOME|\$\{HOME\})(?=\/)/, () => homedir());
}

/**
 * Returns the strings in the value of each setting, by `table.name`.
 * @param {string} text
 */
function parseStrings(text) {
  /** @type {Map<string, string[]>} */
  const settings = new Map();
  let table = "";
  /** @type {string[]} */
  let strings = [];
  for (const [, quoted, literal, header, name] of text.matchAll(TOKEN)) {
    if (header) table = header;
    if (quoted) strings.push(JSON.parse(quoted));
    if (literal) strings.push(literal);
    if (name) {
      strings = [];
      settings.set(`${table}.${name}`, strings);
    }
  }
  return settings;
}
