//! Keyspaces and their properties. See [`Client::keyspaces`] and [`Client::create_keyspace`].

pub use crate::admin::plan::ReplicationPlan;
use crate::admin::survey::ask_members;
use crate::client::Client;
use crate::error::RingError;
use crate::linearizable::Mode;
use crate::operations::changes::{self, order};
use crate::ring::Ring;
use crate::transport::modes::with_settings;
use anser_model::KeyspaceName;
pub use anser_model::ring::{
    Blind, ChangeError, Compression, Conflicts, DcName, Durability, Keyspace, KeyspaceOption, Properties,
    QuorumKind, Replicas, SetOrder,
};
use anser_model::ring::{Change, Record, ReplicationChange};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::retry::Attempt;
pub use anser_proto::keyspace_limit::KeyspaceLimit;
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Ring {
    /// The keyspaces, with their properties and modes.
    pub fn keyspaces(&self) -> Vec<(Keyspace, Mode)> {
        let with_mode = |keyspace: &Keyspace| (keyspace.clone(), Mode::of(&self.record, keyspace));
        self.record.keyspace_definitions().iter().map(with_mode).collect()
    }

    /// The retention of a keyspace's [change feed](Client::set_feed). `None` if it has no feed.
    pub fn feed_retention(&self, name: &KeyspaceName) -> Option<Duration> {
        self.record.feed_retention_ms(self.record.keyspace(name)?.id).map(Duration::from_millis)
    }

    /// A keyspace's [options](Client::set_keyspace_options) that differ from their defaults. An unknown
    /// keyspace has none.
    pub fn keyspace_options(&self, name: &KeyspaceName) -> Vec<KeyspaceOption> {
        let Some(keyspace) = self.record.keyspace(name) else { return Vec::new() };
        self.record.options_of(keyspace.id).as_slice().to_vec()
    }

    /// Whether a keyspace exists and is [grouped](Client::create_grouped_keyspace).
    pub fn is_grouped(&self, name: &KeyspaceName) -> bool {
        self.record.keyspace(name).is_some_and(|keyspace| self.record.is_grouped(keyspace.id))
    }
}

impl Client {
    /// Returns the keyspaces and their properties, as known to the first node that replies.
    ///
    /// # Errors
    /// [`RingError::Unreachable`] if no node replies, or [`RingError::NotAllowed`] if the certificate is
    /// revoked.
    pub async fn keyspaces(&self) -> Result<Vec<Keyspace>, RingError> {
        self.shared.runtime.check()?;
        let mut last = RingError::Unreachable;
        for peer in order(&self.shared) {
            match self
                .shared
                .send(&peer, Role::Membership, ClientRequest::DescribeKeyspaces, REQUEST_TIMEOUT)
                .await
            {
                Attempt::Done(Outcome::Keyspaces(keyspaces)) => return Ok(keyspaces),
                Attempt::Denied(Failure::NotAllowed) => last = RingError::NotAllowed,
                _ => {}
            }
        }
        Err(last)
    }

    /// Like [`Client::keyspaces`], but also returns the modes. It asks every reachable member, and uses the
    /// newest ring version. A node that has missed a change thus cannot hide a keyspace. It takes some
    /// seconds if a member is down.
    ///
    /// # Errors
    /// The same as for [`Client::keyspaces`].
    pub async fn newest_keyspaces(&self) -> Result<Vec<(Keyspace, Mode)>, RingError> {
        Ok(self.newest_ring().await?.keyspaces())
    }

    /// Like [`Client::ring`], but asks every reachable member, and returns the newest ring version.
    ///
    /// # Errors
    /// The same as for [`Client::ring`].
    pub async fn newest_ring(&self) -> Result<Ring, RingError> {
        self.shared.runtime.check()?;
        let request = ClientRequest::DescribeRecord;
        let replies = ask_members(&self.shared, Role::Membership, &request).await;
        let records = replies.into_iter().filter_map(|(name, reply)| match reply {
            Some(Outcome::Record(bytes)) => Some((name, Record::decode(&bytes).ok()?)),
            _ => None,
        });
        let record = match records.max_by_key(|(_, record)| record.ring_version) {
            Some((name, record)) => {
                let view = self.shared.view();
                let entry = view.record.roster.iter().find(|entry| entry.name == name);
                let peer =
                    entry.and_then(|entry| view.peer(&entry.member.node)).ok_or(RingError::Unreachable)?;
                with_settings(&self.shared, peer, record, REQUEST_TIMEOUT)
                    .await
                    .ok_or(RingError::Unreachable)?
            }
            None => self.ring().await?.record,
        };
        Ok(Ring { record })
    }

    /// Creates a keyspace. Unset properties are copied from the keyspace `default`. Needs an operator's
    /// certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the name is taken or the properties are invalid. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn create_keyspace(
        &self,
        name: &KeyspaceName,
        properties: Properties,
    ) -> Result<(), RingError> {
        changes::change(&self.shared, Change::CreateKeyspace { name: name.clone(), properties }).await?;
        // Requests are routed to the keyspace's replicas only once the view has it.
        crate::transport::monitor::refresh_soon(&self.shared);
        Ok(())
    }

    /// Creates a grouped keyspace, in which the keys `{group}rest` are stored together and can be read as a
    /// [range](crate::KeyspaceHandle::range). Needs an operator's certificate.
    ///
    /// # Errors
    /// The same as for [`Client::create_keyspace`].
    pub async fn create_grouped_keyspace(
        &self,
        name: &KeyspaceName,
        mode: Mode,
        properties: Properties,
    ) -> Result<(), RingError> {
        let is_linearizable = mode == Mode::Linearizable;
        changes::change(
            &self.shared,
            Change::CreateGrouped { name: name.clone(), properties, is_linearizable },
        )
        .await?;
        crate::transport::monitor::refresh_soon(&self.shared);
        Ok(())
    }

    /// Changes a keyspace's properties. Unset properties keep their values. Needs an operator's certificate.
    /// To change the replication factor, use [`Client::alter_replication`].
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist or the change is invalid. See [`RingError`] for
    /// the errors of every ring change.
    pub async fn alter_keyspace(&self, name: &KeyspaceName, properties: Properties) -> Result<(), RingError> {
        changes::change(&self.shared, Change::AlterKeyspace { name: name.clone(), properties }).await
    }

    /// Gives a keyspace a change feed with this retention, or turns its feed off with `None`. A consumer that
    /// pauses for longer than the retention receives the whole keyspace again. Needs an operator's
    /// certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist, or the retention is not between a second and
    /// 365 days. See [`RingError`] for the errors of every ring change.
    pub async fn set_feed(&self, name: &KeyspaceName, retention: Option<Duration>) -> Result<(), RingError> {
        // A retention of zero must be refused, and not turn the feed off.
        let to_ms = |retention: Duration| u64::try_from(retention.as_millis()).unwrap_or(u64::MAX).max(1);
        let retention_ms = retention.map_or(0, to_ms);
        changes::change(&self.shared, Change::Feed { name: name.clone(), retention_ms }).await
    }

    /// Sets options of a keyspace. Its other options keep their values. Needs an operator's certificate.
    /// [`Ring::keyspace_options`] reads them.
    ///
    /// With an empty list it changes nothing, but still fails if the cluster cannot have options yet.
    ///
    /// ```no_run
    /// use anser_client::keyspaces::{KeyspaceOption, SetOrder};
    ///
    /// # async fn example(client: anser_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let name = anser_client::KeyspaceName::new("sessions")?;
    /// let option = KeyspaceOption::SetOrder(SetOrder::Timestamp);
    /// client.set_keyspace_options(&name, &[option]).await?;
    /// assert!(client.newest_ring().await?.keyspace_options(&name).contains(&option));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist, or cannot have one of the options.
    /// [`RingError::OldMembers`] until every member runs 0.7.0. See [`RingError`] for the errors of every
    /// ring change.
    pub async fn set_keyspace_options(
        &self,
        name: &KeyspaceName,
        options: &[KeyspaceOption],
    ) -> Result<(), RingError> {
        changes::change(&self.shared, Change::Options { name: name.clone(), options: options.to_vec() }).await
    }

    /// Changes a keyspace's replication factor, together with any other `properties`. Needs an operator's
    /// certificate.
    ///
    /// It returns once the change is committed, with a ring version that includes it. Replicas then move in
    /// the background while the keyspace serves requests. The move is complete when a ring of at least that
    /// [version](Ring::step) reports no [moving replicas](Ring::moving_in).
    ///
    /// `planned` is the ring on which the change was planned, and `fewer_replicas` allows a lower factor in
    /// any data centre. Check [`Ring::plan_replication`] first.
    ///
    /// ```no_run
    /// use anser_client::keyspaces::{Properties, Replicas};
    ///
    /// # async fn example(client: anser_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let name = anser_client::KeyspaceName::new("orders")?;
    /// let properties = Properties { replicas: Some(Replicas::PerDc(5)), ..Properties::default() };
    /// let version = client.alter_replication(&client.ring().await?, &name, properties, false).await?;
    /// loop {
    ///     let ring = client.ring().await?;
    ///     if ring.step() >= version && ring.moving_in(&name) == 0 {
    ///         break;
    ///     }
    ///     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`RingError::Refused`] if members or keyspaces have changed since `planned` was read, if a data centre
    /// would lose replicas without `fewer_replicas`, or if the change is invalid. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn alter_replication(
        &self,
        planned: &Ring,
        name: &KeyspaceName,
        properties: Properties,
        fewer_replicas: bool,
    ) -> Result<u64, RingError> {
        let name = name.clone();
        let since = Some(planned.since());
        let current = planned.record.keyspace(&name).map(|keyspace| keyspace.replicas.setting());
        let change = match properties.replicas == current {
            // No replica moves, so the change does not depend on the planned ring.
            true => Change::AlterKeyspace { name, properties },
            false => {
                Change::Replication(Box::new(ReplicationChange { name, properties, since, fewer_replicas }))
            }
        };
        Ok(changes::commit(&self.shared, change).await?.0)
    }

    /// Drops a keyspace, and permanently deletes all its data. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist or is `default`. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn drop_keyspace(&self, name: &KeyspaceName) -> Result<(), RingError> {
        changes::change(&self.shared, Change::DropKeyspace { name: name.clone() }).await
    }
}
