//! Reads and changes the policies under which nodes join by themselves.

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes::{self, order};
use anser_model::ring::{Change, DcName, JoinPolicy, JoinPolicyChange};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::retry::Attempt;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the data centres that nodes may join by themselves, as known to the first node that replies.
    ///
    /// # Errors
    /// [`RingError::Unreachable`] if no node replies, or [`RingError::NotAllowed`] if the certificate is
    /// revoked.
    pub async fn join_policies(&self) -> Result<BTreeMap<DcName, JoinPolicy>, RingError> {
        self.shared.runtime.check()?;
        let mut last = RingError::Unreachable;
        for peer in order(&self.shared) {
            let request = ClientRequest::DescribeJoinPolicies;
            match self.shared.send(&peer, Role::Membership, request, REQUEST_TIMEOUT).await {
                Attempt::Done(Outcome::JoinPolicies(policies)) => return Ok(policies.into_iter().collect()),
                Attempt::Denied(Failure::NotAllowed) => last = RingError::NotAllowed,
                _ => {}
            }
        }
        Err(last)
    }

    /// Changes which nodes may join by themselves. Needs an operator's certificate. Members are unaffected.
    ///
    /// # Errors
    /// [`RingError::Refused`] for a data centre without members. See [`RingError`] for the errors of every
    /// ring change.
    pub async fn change_join_policy(&self, change: JoinPolicyChange) -> Result<(), RingError> {
        changes::change(&self.shared, Change::JoinPolicy(change)).await
    }
}
