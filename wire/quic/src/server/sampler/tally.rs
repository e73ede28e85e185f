//! The tables of one sample, and its report.
//!
//! Invariant: a report names no key or group of a keyspace that its operator may not read.

use super::space_saving::SpaceSaving;
use super::visit::{Amount, Subjects};
use anser_model::KeyspaceName;
use anser_proto::sample::{Rankings, RequestSample, Subject};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Tally {
    total: Amount,
    keys: Tables,
    groups: Tables,
    clients: Tables,
}

/// The tables of one kind of subject.
#[derive(Default)]
struct Tables {
    requests: SpaceSaving,
    bytes: SpaceSaving,
}

impl Tally {
    pub fn add(&mut self, subjects: &Subjects, amount: Amount) {
        self.total.requests += amount.requests;
        self.total.bytes += amount.bytes;
        self.clients.add(&subjects.client, amount);
        if let Some(key) = &subjects.key {
            self.keys.add(key, amount);
        }
        if let Some(group) = &subjects.group {
            self.groups.add(group, amount);
        }
    }

    pub fn report(self, may_read: impl Fn(&KeyspaceName) -> bool) -> RequestSample {
        let mut withheld = BTreeSet::new();
        let mut is_shown = |subject: &Subject| {
            let is_readable = may_read(&subject.keyspace);
            if !is_readable {
                withheld.insert(subject.keyspace.clone());
            }
            is_readable
        };
        let keys = self.keys.rankings(&mut is_shown);
        let groups = self.groups.rankings(&mut is_shown);
        RequestSample {
            requests: self.total.requests,
            bytes: self.total.bytes,
            keys,
            groups,
            clients: self.clients.rankings(|_| true),
            withheld: withheld.into_iter().collect(),
        }
    }
}

impl Tables {
    fn add(&mut self, subject: &Subject, amount: Amount) {
        self.requests.add(subject, amount.requests);
        self.bytes.add(subject, amount.bytes);
    }

    fn rankings(self, mut is_shown: impl FnMut(&Subject) -> bool) -> Rankings {
        let by_requests = self.requests.ranking(&mut is_shown);
        Rankings { by_requests, by_bytes: self.bytes.ranking(is_shown) }
    }
}
