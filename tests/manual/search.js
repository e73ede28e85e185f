// Checks that the search of the user's book finds the page for each common task among its first results.
//
// It runs the built site's own search library, index and options, as the site's search box does. Build the
// site with deploy/site/build.py, and run: deno run --allow-read tests/manual/search.js [QUERY...]
// With queries, it only prints their results.

import { createContext, runInContext } from "node:vm";

const SITE = new URL("../../target/site/", import.meta.url);
const RESULTS_MAX = 3;

/**
 * Each page, and what a new user might type to find it.
 * @type {Record<string, string[]>}
 */
const TASKS = {
  "deploy/index.html": ["set up a production cluster", "install a cluster"],
  "deploy/docs/backup.html": [
    "how do I back up my data",
    "restore from backup",
    "point in time recovery",
    "backup",
    "restore a deleted key",
    "undelete",
  ],
  "deploy/docs/certificates.html": ["renew certificates"],
  "deploy/docs/configuration.html": ["change a setting"],
  "deploy/docs/data-centres.html": ["add a second data center", "multi datacenter replication"],
  "deploy/docs/kubernetes.html": ["deploy on kubernetes"],
  "deploy/docs/monitoring.html": ["set up prometheus alerts", "check cluster health"],
  "deploy/docs/recovery.html": ["replace a dead node", "disk failed"],
  "deploy/docs/scaling.html": ["add a node", "remove a node", "decommission a server", "scale out"],
  "deploy/docs/security.html": [
    "give an application access",
    "enable tls",
    "revoke a client",
    "create a user",
  ],
  "deploy/docs/sizing.html": ["how much memory do I need", "hardware requirements"],
  "deploy/docs/upgrade.html": ["upgrade to a new version", "rolling restart"],
  "node/docs/guides/from-redis.html": ["migrate from redis"],
  "node/docs/guides/locks.html": ["distributed lock"],
  "node/docs/guides/tutorial.html": ["getting started"],
  "node/docs/reference/consistency.html": [
    "create a keyspace",
    "change replication factor",
    "compare and set",
  ],
  "node/docs/reference/deletes.html": ["expire a key", "set a ttl"],
  "node/docs/reference/import.html": ["import a csv file"],
  "node/docs/reference/queries.html": ["list keys by prefix"],
  "node/docs/reference/redis.html": ["connect with a redis client"],
  "node/docs/reference/watch.html": ["watch a key for changes"],
};

/**
 * Loads the site's scripts, and returns a function from a query to the URLs of its first results.
 * @returns {(query: string) => string[]}
 */
function loadSearch() {
  const browser = createContext({ search: {} });
  runInContext("var window = globalThis", browser);
  const files = [...Deno.readDirSync(SITE)].map((file) => file.name);
  for (const prefix of ["elasticlunr-", "searchindex-"]) {
    const name = files.find((file) => file.startsWith(prefix));
    if (name === undefined) {
      throw new Error(`the site has no ${prefix}*.js; build it with deploy/site/build.py`);
    }
    runInContext(Deno.readTextFileSync(new URL(name, SITE)), browser);
  }
  const { elasticlunr, search } = browser;
  const index = elasticlunr.Index.load(search.index);
  return (query) => {
    /** @type {{ref: string}[]} */
    const results = index.search(query, search.search_options);
    return results.slice(0, RESULTS_MAX).map((result) => search.doc_urls[result.ref]);
  };
}

/**
 * Prints each query that misses its page, and returns their number.
 * @param {(query: string) => string[]} find
 * @returns {number}
 */
function countMisses(find) {
  let misses = 0;
  for (const [page, queries] of Object.entries(TASKS)) {
    for (const query of queries) {
      const urls = find(query);
      if (!urls.some((url) => url.split("#")[0] === page)) {
        console.error(`"${query}" should find ${page}, but finds: ${urls.join(", ") || "nothing"}`);
        misses += 1;
      }
    }
  }
  return misses;
}

const find = loadSearch();
if (Deno.args.length > 0) {
  for (const query of Deno.args) {
    console.log(`${query}: ${find(query).join(", ")}`);
  }
} else if (countMisses(find) > 0) {
  console.error("Use the words of each query in a heading of its page, or in the first lines below one.");
  Deno.exit(1);
} else {
  const count = Object.values(TASKS).flat().length;
  console.log(`${count} queries find their page among the first ${RESULTS_MAX} results`);
}
