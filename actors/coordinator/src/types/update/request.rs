//! Validates an update, and keeps its route current.

use crate::quorum::failure::unmeetable;
use crate::quorum::read::{QuorumRead, Scope};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::View;
use crate::types::commands::check_limits;
use crate::types::tracker::slow::WrittenUpdate;
use alloc::boxed::Box;
use anser_model::ring::{Blind, Conflicts};
use anser_model::state::register::Request;
use anser_model::types::operation::{COMMANDS_MAX, Command};
use anser_model::{Key, KeyspaceName, Level, NodeId};
use anser_proto::Tick;
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::types::update::EarlyRead;

/// A valid update with its route.
#[derive(Debug)]
pub(crate) struct RoutedUpdate {
    pub(super) keyspace: KeyspaceName,
    pub(super) keyspace_info: KeyspaceInfo,
    pub(super) key: Key,
    pub(super) request: Request,
    pub(super) class: UpdateClass,
    pub(super) read: Plan,
    pub(super) write: Plan,
    /// The quorum read that the forwarding coordinator has made, until a batch takes it.
    pub(super) early_read: Option<Box<EarlyRead>>,
}

/// The properties that all updates of a batch share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UpdateClass {
    pub read: Level,
    pub write: Level,
    /// False for conditional commands, since a fallback node's answer says nothing about the condition.
    pub allows_fallbacks: bool,
    pub is_purge: bool,
}

impl RoutedUpdate {
    /// `is_purge` is true for the request of a local replica, which tombstone GC sends.
    pub fn new(
        view: &mut View,
        keyspace_info: KeyspaceInfo,
        execute: ExecuteRequest,
        early_read: Option<Box<EarlyRead>>,
        is_purge: bool,
    ) -> Result<RoutedUpdate, Failure> {
        let ExecuteRequest { keyspace, key, request, read_level, write_level } = execute;
        // The sender of a retry takes the keyspace for linearizable, and relies on it to detect duplicates.
        if request.retry {
            return Err(Failure::NotLinearizable);
        }
        check_limits(&request.commands, COMMANDS_MAX, view.config.value_bytes_max)?;
        let supersedes =
            keyspace_info.blind == Blind::Supersede || keyspace_info.conflicts == Conflicts::LastWriteWins;
        if !supersedes && !is_purge {
            return Err(Failure::SupersedeNeeded);
        }
        let class = match is_purge {
            true => UpdateClass { read: Level::All, write: Level::All, allows_fallbacks: false, is_purge },
            false => UpdateClass {
                read: read_level.unwrap_or(keyspace_info.read),
                write: write_level.unwrap_or(keyspace_info.write),
                allows_fallbacks: !request.commands.iter().any(Command::is_conditional),
                is_purge,
            },
        };
        let (read, write) = plans(view, &keyspace_info, &key, class)?;
        view.learn_stamp(request.issued);
        Ok(RoutedUpdate { keyspace, keyspace_info, key, request, class, read, write, early_read })
    }

    /// Follows the adopted ring record.
    pub(super) fn refresh(&mut self, view: &mut View) -> Result<(), Failure> {
        if self.write.ring_version != view.ring_version() {
            let keyspace_info = view.keyspace(&self.keyspace)?;
            if keyspace_info.id != self.keyspace_info.id {
                return Err(Failure::UnknownKeyspace);
            }
            (self.read, self.write) = plans(view, &keyspace_info, &self.key, self.class)?;
            self.keyspace_info = keyspace_info;
        }
        Ok(())
    }

    /// Whether a fallback node may execute the update.
    pub(super) fn allows_fallbacks(&self) -> bool {
        self.class.allows_fallbacks && self.keyspace_info.is_sloppy()
    }

    /// Whether a node may execute the update.
    pub(super) fn may_execute(&self, node: &NodeId) -> bool {
        self.write.is_current_replica(node) || (self.allows_fallbacks() && self.write.is_fallback(node))
    }

    /// A read of the key at the update's read level.
    pub(super) fn quorum_read(&self, op: OpNumber, answer_by: Tick, scope: Scope, now: Tick) -> QuorumRead {
        let read = QuorumRead::new(
            op,
            answer_by,
            self.keyspace_info,
            self.read.clone(),
            self.key.clone(),
            scope,
            now,
        );
        if self.class.allows_fallbacks { read } else { read.without_fallbacks() }
    }

    /// The request for another node's executor. The levels are explicit, so that it cannot apply different
    /// defaults.
    pub(super) fn forwarded(&self) -> ExecuteRequest {
        ExecuteRequest {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            request: self.request.clone(),
            read_level: Some(self.class.read),
            write_level: Some(self.class.write),
        }
    }

    /// Describes the update's write, once it has succeeded.
    pub(super) fn written(&self) -> WrittenUpdate<'_> {
        WrittenUpdate {
            keyspace_info: &self.keyspace_info,
            key: &self.key,
            plan: &self.write,
            issued: self.request.issued,
        }
    }

    /// The failure of an update that may have been executed.
    pub(super) fn unknown(&self) -> Failure {
        Failure::Unknown { acked: 0, needed: self.write.needed() }
    }
}

fn plans(
    view: &mut View,
    keyspace_info: &KeyspaceInfo,
    key: &Key,
    class: UpdateClass,
) -> Result<(Plan, Plan), Failure> {
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let read = ring.plan(keyspace_info, key, class.read);
    let write = ring.partition_plan(keyspace_info, read.partition, class.write);
    read.need.as_ref().and(write.need.as_ref()).map_err(|why| unmeetable(*why))?;
    Ok((read, write))
}
