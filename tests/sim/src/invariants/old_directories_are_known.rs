//! A folder that was put back from an old copy is recognised by what all others remember of it, and until it
//! is replaced its copies acknowledge and show nothing. No other folder is taken for an old one.

use anser_machine::DirectoryTrust;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Envelope};

/// Judges what a node makes of its folder.
pub(crate) fn check_trust(put_back: bool, trust: DirectoryTrust) -> Result<(), String> {
    match trust {
        DirectoryTrust::Old { .. } if !put_back => {
            Err("a folder that was not put back counts as old".to_owned())
        }
        DirectoryTrust::Sound | DirectoryTrust::Old { .. } | DirectoryTrust::Removed => Ok(()),
    }
}

/// Judges what a copy says from a folder that was put back.
pub(crate) fn check_said(said: &Envelope) -> Result<(), String> {
    match &said.body {
        Body::Replicated(
            ReplicaReply::Durable
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::Held
            | ReplicaReply::Minted { .. }
            | ReplicaReply::State { .. }
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Range { .. },
        ) => Err(format!("a copy in an old folder says {:?}", said.body)),
        _ => Ok(()),
    }
}

/// Judges the end: all that were put back have been recognised.
pub(crate) fn check_end(put_back: &[usize]) -> Result<(), String> {
    match put_back {
        [] => Ok(()),
        nodes => Err(format!("the old folders of nodes {nodes:?} were not recognised")),
    }
}
