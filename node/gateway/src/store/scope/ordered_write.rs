//! Orders the writes of a scope among the [abandoned](crate::store::abandoned) ones.
//!
//! An HTTP request is dropped when its client leaves. That ends its retries, but not its attempt in flight.

use super::Scope;
use crate::store::delivery::StoreDelivery;
use crate::store::{ClientPresence, StoreError, WriteSet};
use anser_model::{Hlc, Key, RequestId};
use anser_proto::client::{ClientRequest, Outcome};
use std::cell::Cell;

/// Abandons the last attempt of a write if it is dropped before the write has ended.
struct RunningWrite<'a> {
    scope: &'a Scope,
    key: &'a Key,
    /// The sequence number of that attempt.
    attempt: Cell<Option<u64>>,
}

impl Scope {
    /// Waits for the abandoned writes to some keys, before a write of them.
    pub(crate) async fn outwait_abandoned(&self, keys: impl Iterator<Item = &Key>) -> Result<(), StoreError> {
        if !self.store.may_have_abandoned_writes() {
            return Ok(());
        }
        let writes = WriteSet::of_keys(self.keyspace.id, keys);
        let start_by = self.start_by();
        // Boxed, so that they do not enlarge the future of every write.
        Box::pin(self.store.notice_departures(start_by)).await?;
        let presence = || ClientPresence::Unknown;
        Box::pin(self.store.outwait_abandoned(&writes, None, start_by, presence)).await.map(drop)
    }

    /// Runs a write after the abandoned ones. If it is dropped, later writes wait for it in turn.
    pub(super) async fn run_write(
        &self,
        key: &Key,
        delivery: StoreDelivery<'_>,
        request: impl Fn(RequestId, Hlc, bool) -> ClientRequest,
    ) -> Result<Outcome, StoreError> {
        self.outwait_abandoned(std::iter::once(key)).await?;
        let _waiting = self.store.note_waiting_client();
        let running = RunningWrite { scope: self, key, attempt: Cell::new(None) };
        let noted_request = |rid, issued, retry| {
            // An attempt is sent as soon as it is built.
            running.attempt.set(Some(self.store.0.exchange.next_seq()));
            request(rid, issued, retry)
        };
        let result = self.store.run(delivery, noted_request).await;
        running.attempt.set(None);
        result
    }
}

impl Drop for RunningWrite<'_> {
    fn drop(&mut self) {
        let Some(seq) = self.attempt.get() else { return };
        let Scope { store, keyspace, .. } = self.scope;
        store.0.exchange.abandon_call(seq, || store.abandon(&WriteSet::of_keys(keyspace.id, [self.key])));
    }
}
