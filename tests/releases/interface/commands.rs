//! Runs the commands for data types, scans, watches, backups, access rules and deployments, for their JSON.

use anser_testkit::{Running, SOON, TestCluster, wait_for};
use serde_json::Value;
use std::fs;

/// Commands and their arguments, in the order of execution. `@` stands for a scratch directory.
const COMMANDS: &[(&str, &str)] = &[
    ("put", "bank/account 100 --if-absent --ttl 1h"),
    ("get", "bank/account"),
    ("del", "bank/absent"),
    ("counter add", "bank/counter 2"),
    ("counter get", "bank/counter"),
    ("map set", "bank/map name ada city london"),
    ("map increment", "bank/map visits 1"),
    ("map get", "bank/map name"),
    ("map all", "bank/map"),
    ("map remove", "bank/map city"),
    ("map len", "bank/map"),
    ("set add", "bank/set a b c"),
    ("set contains", "bank/set a"),
    ("set members", "bank/set"),
    ("set remove", "bank/set a"),
    ("set pop", "bank/set"),
    ("set len", "bank/set"),
    ("sorted-set add", "bank/scores a 1 b 2"),
    ("sorted-set increment", "bank/scores a 0.5"),
    ("sorted-set score", "bank/scores a"),
    ("sorted-set rank", "bank/scores a"),
    ("sorted-set range", "bank/scores"),
    ("sorted-set top", "bank/scores 1"),
    ("sorted-set remove", "bank/scores a"),
    ("sorted-set len", "bank/scores"),
    ("list push", "bank/list a b c d"),
    ("list get", "bank/list 0"),
    ("list set", "bank/list 0 e"),
    ("list range", "bank/list"),
    ("list remove", "bank/list b"),
    ("list pop", "bank/list"),
    ("list trim", "bank/list 0 0"),
    ("list len", "bank/list"),
    ("get", "bank/map"),
    ("scan", "bank"),
    ("scan", "bank --values"),
    ("scan", "bank --count"),
    ("scan", "bank --limit 1"),
    ("scan", "bank --count --pages"),
    ("put", "events/{ada}1 first --consistency all"),
    ("put", "events/{ada}2 second --consistency all --ttl 1h"),
    ("range", "events/ada"),
    ("range", "events/ada --values --reverse --limit 1"),
    ("del", "--group events/ada"),
    ("del", "--prefix events/absent --yes"),
    ("keyspace show", "events"),
    ("keyspace show", "bank"),
    ("feed", "bank"),
    ("backup", "@/bank.anser --keyspace bank"),
    ("backup", "--verify @/bank.anser"),
    ("restore", "@/bank.anser --keyspace bank --into copy"),
    ("access grant", "web bank read"),
    ("access revoke", "leaked"),
    ("access list", ""),
    ("backup", "@/next.anser --keyspace bank --base @/bank.anser"),
    ("backup", "--verify @/next.anser"),
    ("restore", "@/next.anser --keyspace bank --into copy --overwrite"),
    ("backup --repository", "@/repository --keyspace bank"),
    ("backup --list --repository", "@/repository"),
    ("backup --verify --repository", "@/repository"),
    ("restore --repository", "@/repository --keyspace bank --into copy --overwrite"),
    ("access reset", "web"),
    ("password add", "web --file @/passwords"),
    ("password list", "--file @/passwords"),
    ("password remove", "web --file @/passwords"),
    ("certs cluster", "--cluster shop --member n1=127.0.0.1:7400 --client web --dir @/certs"),
    ("certs token create", "--ca @/certs --issuer 127.0.0.1:7390 --out @/token"),
    ("certs token list", "--ca @/certs"),
];

/// The documents that the commands print, each with the name of its command.
pub fn documents(cluster: &TestCluster) -> Vec<(&'static str, Value)> {
    cluster.anser(&["keyspace", "create", "bank", "--mode", "linearizable", "--feed", "1h"]).exits(0);
    cluster.anser(&["keyspace", "create", "events", "--grouped"]).exits(0);
    cluster.wait_ring_known();
    wait_for("the keyspace is served", SOON, || cluster.anser(&["get", "bank/absent"]).code == 1);
    let scratch = cluster.scratch().display().to_string();
    let members = cluster.nodes.iter().map(|node| format!("--member {}={} ", node.name, node.quic));
    let members: String = members.collect();
    let http = cluster.nodes[0].http.to_string();
    // The gateway serves the keyspace `default` as a Redis database.
    let source = format!("redis://{} --keyspace copy", cluster.nodes[0].quic);
    let with_addresses =
        [("cluster reconcile", members.as_str()), ("health", http.as_str()), ("load", source.as_str())];

    let mut documents = Vec::new();
    for (command, arguments) in COMMANDS.iter().copied().chain(with_addresses) {
        let line = format!("{command} {arguments} --json");
        let words: Vec<String> = line.split_whitespace().map(|word| word.replace('@', &scratch)).collect();
        documents.extend(printed(cluster, &words).into_iter().map(|document| (command, document)));
    }
    let rows = printed(cluster, &["export".to_owned(), "bank".to_owned()]);
    documents.extend(rows.into_iter().map(|row| ("export", row)));
    for arguments in ["bank/account", "bank/absent", "events/ada --group"] {
        documents.push(("watch", first_report(cluster, arguments)));
    }
    documents.push(("watch", first_report(cluster, "events/nobody --group --mark-listed")));
    documents
}

/// The first document that a watch prints.
fn first_report(cluster: &TestCluster, arguments: &str) -> Value {
    let output = cluster.scratch().join("watch.jsonl");
    let mut watch = cluster.command();
    watch.args(["watch", "--json"]).args(arguments.split(' ')).stdout(fs::File::create(&output).unwrap());
    let _watch = Running::spawn(&mut watch);
    let printed = || fs::read_to_string(&output).unwrap();
    wait_for("the watch reports", SOON, || printed().contains('\n'));
    serde_json::from_str(printed().lines().next().expect("a line")).expect("JSON")
}

/// Runs a command that prints one JSON document, or one per line.
fn printed(cluster: &TestCluster, words: &[String]) -> Vec<Value> {
    let output = cluster.anser(words).exits(0);
    let documents = serde_json::Deserializer::from_slice(&output.out).into_iter();
    documents.map(|document| document.unwrap_or_else(|error| panic!("{words:?}: {error}"))).collect()
}
