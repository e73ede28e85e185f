// The addresses of a cluster and the credentials for it, and the profiles that hold them.

import { existsSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, resolve } from "node:path";
import process from "node:process";
import { checkOptions } from "./options.js";
import { parseToml } from "./toml.js";

/** @import { Cluster } from "./index.d.ts" */

/** The port of `anser node --gateways`, and of the Helm chart. */
const API_PORT = 7480;
/** `HOST:PORT`, where the host may be an IPv6 address in brackets. */
const ADDRESS = /^(\[[0-9a-fA-F:.]+\]|[\w.-]+):(\d{1,5})$/;

/**
 * @param {{path?: string, port?: number, ca?: string}} [options]
 * @returns {Cluster}
 */
export function readProfile(options = {}) {
  checkOptions(options, ["path", "port", "ca"]);
  const { path = defaultPath(), port, ca } = options;
  try {
    return clusterOf(path, port, ca);
  } catch (error) {
    throw new Error(`profile ${path}: ${error instanceof Error ? error.message : error}`, { cause: error });
  }
}

/**
 * @param {string} path
 * @param {number} [port]
 * @param {string} [ca]
 */
function clusterOf(path, port, ca) {
  const settings = parseToml(readFileSync(path, "utf8"));
  const listed = settings.get("cluster.addresses");
  if (!Array.isArray(listed) || listed.length === 0) {
    throw new Error("set cluster.addresses to a list of addresses");
  }
  const addresses = listed.map(parseAddress);
  if (port === undefined && existsSync(join(dirname(path), "dev.json"))) {
    return { urls: addresses.map(({ host, quicPort }) => `http://${host}:${quicPort + 1}`) };
  }
  /** @param {string} name */
  const readPem = (name) => {
    const file = settings.get(name);
    if (!file || typeof file !== "string") throw new Error(`set ${name} to a path`);
    return readFileSync(resolve(dirname(path), expandHome(file)), "utf8");
  };
  const trusted = ca === undefined ? readPem("tls.ca") : readFileSync(ca, "utf8");
  const tls = { ca: trusted, cert: readPem("tls.cert"), key: readPem("tls.key") };
  return { urls: addresses.map(({ host }) => `https://${host}:${port ?? API_PORT}`), tls };
}

/** @param {unknown} text */
function parseAddress(text) {
  const [, host, quicPort] = ADDRESS.exec(String(text)) ?? [];
  if (!host) throw new Error(`expected an address such as 10.0.0.1:7400, not ${JSON.stringify(text)}`);
  return { host, quicPort: Number(quicPort) };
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
