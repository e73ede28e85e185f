//! Keeps the features out of the Dynamo core. A core module is any module of [`LIBRARIES`] that belongs to
//! none of the [`FEATURES`], [`EMBEDDED`] parts or [`DISPATCHERS`].

use super::imports::Import;
use std::collections::BTreeSet;

/// The libraries that hold the core.
const LIBRARIES: [&str; 8] = [
    "anser_model",
    "anser_proto",
    "anser_storage",
    "anser_membership",
    "anser_coordinator",
    "anser_replica",
    "anser_syncer",
    "anser_hints",
];

/// The features' modules, by their parents.
const FEATURES: [(&str, &[&str]); 6] = [
    ("anser_model", &["types"]),
    ("anser_model::ring", &["autopilot"]),
    ("anser_proto", &["types", "consensus", "queries", "feed", "pubsub", "indirect", "drivers", "damage"]),
    (
        "anser_coordinator",
        &["types", "consensus", "queries", "feed", "pubsub", "indirect", "page_cache", "space"],
    ),
    ("anser_replica", &["types", "consensus", "queries", "feed", "damage"]),
    ("anser_replica::shard", &["queries", "feed", "damage"]),
];

/// The parts of features that a core structure holds or runs, such as the cells and the register of a key's
/// state. The core may import them, and they may import features.
const EMBEDDED: [&str; 8] = [
    "anser_model::state::cells",
    "anser_model::state::register",
    "anser_model::token::revision",
    "anser_proto::risk",
    "anser_membership::topology::downtime",
    "anser_syncer::conditions",
    "anser_replica::tombstone_gc::preparation",
    "anser_replica::tombstone_gc::walk",
];

/// The modules that list all requests or pass them on. They and their submodules may import any feature.
const DISPATCHERS: [&str; 11] = [
    "anser_proto::envelope",
    "anser_proto::client",
    "anser_proto::replicate",
    "anser_proto::objection",
    "anser_proto::access",
    "anser_proto::traffic_class",
    "anser_proto::frame::shared",
    "anser_coordinator::coordinator",
    "anser_replica::replica",
    "anser_replica::request",
    "anser_replica::quorum::operation",
];

/// The submodules of dispatchers that belong to the core.
const CORE_SUBMODULES: [&str; 2] = ["anser_coordinator::coordinator::keys", "anser_replica::request::lookup"];

/// The other core modules that import features, the names of those features, and why.
const EXCEPTIONS: [(&str, &[&str], &str); 14] = [
    ("anser_model::ring", &["autopilot"], "re-exports it"),
    ("anser_model::ring::record", &["types"], "keeps a collection's pages in its partition"),
    ("anser_proto::quorum::sync", &["damage"], "carries the members' reports of damage"),
    ("anser_membership::topology", &["autopilot"], "publishes the steps that a guard holds back"),
    ("anser_coordinator::coordinator::keys", &["consensus", "types"], "passes linearizable keyspaces on"),
    ("anser_coordinator::quorum::view", &["page_cache", "space"], "is the only state that operations share"),
    ("anser_replica::config", &["types"], "has the sizes of pages"),
    ("anser_replica::quorum::admission", &["consensus"], "has the roles of a replica in one table"),
    ("anser_replica::recovery", &["damage"], "meets the damage at startup"),
    ("anser_replica::request::lookup", &["damage"], "meets corrupt blocks"),
    ("anser_replica::shard", &["queries", "damage"], "calls its pins, waiters and holes on each write"),
    ("anser_replica::transfer::jobs", &["damage"], "reports why a hole waits"),
    ("anser_replica::transfer::job::wait", &["damage"], "has those reasons"),
    ("anser_replica::transfer::wanted_keys", &["types"], "tells pages from registers in a hole"),
];

/// The imports of features by the core that no list allows, and the exceptions that no import needs.
pub fn violations(imports: &BTreeSet<Import>) -> Vec<String> {
    let mut problems = Vec::new();
    let mut unused: BTreeSet<(&str, &str)> = exceptions().collect();
    for import in imports.iter().filter(|import| is_core(&import.from)) {
        let Some(feature) = feature_of(&import.to) else { continue };
        let from = import.from.join("::");
        match exceptions().find(|exception| *exception == (from.as_str(), feature)) {
            Some(exception) => _ = unused.remove(&exception),
            None => problems.push(import.to_string()),
        }
    }
    problems
        .extend(unused.iter().map(|(module, feature)| format!("{module} needs no exception for {feature}")));
    problems
}

fn exceptions() -> impl Iterator<Item = (&'static str, &'static str)> {
    EXCEPTIONS.iter().flat_map(|(module, features, _)| features.iter().map(|feature| (*module, *feature)))
}

/// Whether a module must import no feature. A library's root only declares and re-exports.
fn is_core(module: &[String]) -> bool {
    let is_below = |ancestors: &[&str]| ancestors.iter().any(|ancestor| below(module, ancestor).is_some());
    LIBRARIES.contains(&module[0].as_str())
        && module.len() > 1
        && feature_of(module).is_none()
        && (is_below(&CORE_SUBMODULES) || !(is_below(&DISPATCHERS) || is_below(&EMBEDDED)))
}

/// The name of the feature that a module belongs to.
fn feature_of(module: &[String]) -> Option<&'static str> {
    FEATURES.iter().find_map(|(parent, names)| {
        let child = below(module, parent)?.first()?;
        names.iter().copied().find(|name| name == child)
    })
}

/// The rest of a module's path, if it starts with `ancestor`.
fn below<'a>(module: &'a [String], ancestor: &str) -> Option<&'a [String]> {
    let (start, rest) = module.split_at_checked(ancestor.split("::").count())?;
    start.iter().eq(ancestor.split("::")).then_some(rest)
}

#[test]
fn only_a_core_module_is_refused_a_feature() {
    let is_refused = |file: &str| {
        let read = |_: &str, name: &str| match name {
            "lib.rs" => Some("mod coordinator; mod feed; mod quorum; mod types;".to_owned()),
            _ if name == file => Some("use crate::types::Update;".to_owned()),
            _ => Some(String::new()),
        };
        let imports = super::imports::of_libraries(&["anser_coordinator"], read);
        violations(&imports).iter().any(|problem| problem.ends_with("(Update)"))
    };
    assert!(is_refused("quorum.rs"));
    assert!(!is_refused("coordinator.rs"));
    assert!(!is_refused("feed.rs"));
}
