//! `anser keyspace list`: each keyspace's properties, its size over all members, and whether it is full.

use crate::definition::KeyspaceSpec;
use crate::failure::Failure;
use crate::{ClientArgs, output};
use anser_client::keyspaces::KeyspaceLimit;
use anser_client::{Client, KeyspaceSizes};
use anser_node::config::ByteSize;
use serde_json::{Value, json};

pub(super) async fn run(client: &ClientArgs) -> Result<(), Failure> {
    let (all, sizes) = client.run(fetch).await.map_err(|failure| failure.at("keyspace list"))?;
    if client.json {
        return output::json(&all.iter().map(|one| document(one, sizes.as_ref())).collect::<Vec<_>>());
    }
    output::line(&all.iter().map(|one| summary(one, sizes.as_ref())).collect::<Vec<_>>().join("\n"))?;
    for (name, limit) in sizes.iter().flat_map(|sizes| &sizes.full) {
        output::note(&format!(
            "warning: {}, so it refuses writes; {}",
            limit.cause(name),
            limit.remedy(name)
        ));
    }
    if let Some(sizes) = sizes.filter(|sizes| !sizes.omitted.is_empty()) {
        let names: Vec<&str> = sizes.omitted.iter().map(|name| name.as_str()).collect();
        output::note(&format!(
            "the sizes omit the members that do not answer, or run a release before 0.7.0: {}",
            names.join(", ")
        ));
    }
    Ok(())
}

/// The list does not fail for lack of sizes.
async fn fetch(client: &Client) -> Result<(Vec<KeyspaceSpec>, Option<KeyspaceSizes>), Failure> {
    let all = KeyspaceSpec::all(client).await?;
    let Ok(cluster) = client.cluster().await else { return Ok((all, None)) };
    Ok((all, Some(client.keyspace_sizes(&cluster).await)))
}

fn bytes_of(spec: &KeyspaceSpec, sizes: Option<&KeyspaceSizes>) -> Option<u64> {
    sizes?.bytes.get(&spec.keyspace.name).copied()
}

fn reached_limit(spec: &KeyspaceSpec, sizes: Option<&KeyspaceSizes>) -> Option<&'static str> {
    sizes?.full.get(&spec.keyspace.name).copied().map(KeyspaceLimit::name)
}

fn document(spec: &KeyspaceSpec, sizes: Option<&KeyspaceSizes>) -> Value {
    let mut document = spec.document();
    if let Value::Object(fields) = &mut document {
        let is_complete = sizes.is_some_and(|sizes| sizes.omitted.is_empty());
        fields.insert("bytes".to_owned(), json!(bytes_of(spec, sizes)));
        fields.insert("bytes_complete".to_owned(), is_complete.into());
        fields.insert("full".to_owned(), json!(reached_limit(spec, sizes)));
    }
    document
}

fn summary(spec: &KeyspaceSpec, sizes: Option<&KeyspaceSizes>) -> String {
    let size = bytes_of(spec, sizes).map(|bytes| format!(" size={}", ByteSize(bytes)));
    let full = reached_limit(spec, sizes).map(|limit| format!(" full={limit}"));
    [Some(spec.summary()), size, full].into_iter().flatten().collect()
}
