//! Decides for which subjects a request counts, and how much.
//!
//! Deliberately absent: requests without a keyspace, such as those about the cluster.

use anser_model::group::{GroupRange, leading_group};
use anser_model::ring::Record;
use anser_model::types::operation::{Command, Reply};
use anser_model::{Key, KeyspaceName};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::queries::watch::{WaitRequest, WatchSelection};
use anser_proto::sample::Subject;

/// A number of requests, and the bytes of their keys and values.
#[derive(Clone, Copy, Default)]
pub(super) struct Amount {
    pub requests: u64,
    pub bytes: u64,
}

/// The subjects for which a request and its reply count.
pub(super) struct Subjects {
    pub client: Subject,
    pub key: Option<Subject>,
    pub group: Option<Subject>,
}

/// The data that a request uses.
pub(super) struct Visit<'a> {
    keyspace: &'a KeyspaceName,
    key: Option<&'a [u8]>,
    /// It counts only in a grouped keyspace.
    group: Option<&'a [u8]>,
    pub amount: Amount,
}

impl Amount {
    pub fn of_reply(outcome: &Outcome) -> Amount {
        let bytes = match outcome {
            Outcome::Put(_) => 0,
            Outcome::Get(get) => get.versions.iter().map(|version| version.value.len()).sum(),
            Outcome::Executed(executed) => executed.replies.iter().map(Reply::payload_bytes).sum(),
            other => other.payload_bytes(),
        };
        Amount { requests: 0, bytes: bytes as u64 }
    }
}

impl<'a> Visit<'a> {
    /// `None` for a request that uses no data.
    pub fn of(request: &'a ClientRequest) -> Option<Visit<'a>> {
        let amount = Amount { requests: 1, bytes: request.payload_bytes() as u64 };
        let of_keyspace = |keyspace| Visit { keyspace, key: None, group: None, amount };
        Some(match request {
            ClientRequest::Put(put) => Visit::of_key(&put.keyspace, &put.key, amount),
            ClientRequest::Get(get) => Visit::of_key(&get.keyspace, &get.key, amount),
            ClientRequest::CopyKey(copy) => Visit::of_key(&copy.keyspace, &copy.key, amount),
            ClientRequest::Execute(execute) => Visit::of_commands(execute)?,
            ClientRequest::ScanRange(range) => Visit::of_range(&range.keyspace, &range.keys, amount),
            ClientRequest::Wait(wait) => Visit::of_wait(wait, amount),
            ClientRequest::Follow(follow) => Visit::of_wait(&follow.wait, amount),
            ClientRequest::Scan(scan) => of_keyspace(&scan.keyspace),
            ClientRequest::ScanGroups(page) => of_keyspace(&page.scan.keyspace),
            ClientRequest::Feed(feed) => of_keyspace(&feed.keyspace),
            ClientRequest::Snapshot(snapshot) => of_keyspace(snapshot.keyspaces().first().copied()?),
            _ => return None,
        })
    }

    pub fn of_key(keyspace: &'a KeyspaceName, key: &'a Key, amount: Amount) -> Visit<'a> {
        let key: &[u8] = key.as_bytes();
        Visit { keyspace, key: Some(key), group: leading_group(key), amount }
    }

    fn of_range(keyspace: &'a KeyspaceName, range: &'a GroupRange, amount: Amount) -> Visit<'a> {
        let group: &[u8] = range.group().as_key().as_bytes();
        Visit { keyspace, key: None, group: Some(group), amount }
    }

    fn of_wait(wait: &'a WaitRequest, amount: Amount) -> Visit<'a> {
        match &wait.selection {
            WatchSelection::Key(key) => Visit::of_key(&wait.keyspace, key, amount),
            WatchSelection::Range(range) => Visit::of_range(&wait.keyspace, range, amount),
        }
    }

    /// Each command counts, since the gateway sends a pipeline's commands on one key as one request. A step
    /// of a transaction counts once. `None` for a probe or a confirmation, which has no commands.
    fn of_commands(execute: &'a ExecuteRequest) -> Option<Visit<'a>> {
        let commands = &execute.request.commands;
        let requests = if execute.request.transaction().is_some() { 1 } else { commands.len() };
        let command_bytes: usize = commands.iter().map(Command::payload_bytes).sum();
        let bytes = requests * execute.key.as_bytes().len() + command_bytes;
        let amount = Amount { requests: requests as u64, bytes: bytes as u64 };
        (requests > 0).then(|| Visit::of_key(&execute.keyspace, &execute.key, amount))
    }

    pub fn subjects(&self, client: &str, record: Option<&Record>) -> Subjects {
        let is_grouped = |record: &Record| {
            record.keyspace(self.keyspace).is_some_and(|keyspace| record.is_grouped(keyspace.id))
        };
        let subject = |name: &[u8]| Subject::new(self.keyspace, name);
        Subjects {
            client: subject(client.as_bytes()),
            key: self.key.map(subject),
            group: self.group.filter(|_| record.is_some_and(is_grouped)).map(subject),
        }
    }
}
