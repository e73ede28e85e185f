//! Combines the acknowledgements that the connections of one thread send to the same stream.
//!
//! Consumers acknowledge their entries concurrently, each on a connection of its own. Thousands of separate
//! requests would fill the key's queue, and evict the results that its register keeps for retries.
//!
//! Invariant: an acknowledgement gets the result that it would get in a request of its own.

use super::{ClientPresence, Executed, Keyspace, Persistence, Store, StoreDelivery, StoreError};
use crate::auth::Caller;
use anser_model::types::operation::{COMMANDS_MAX, Command, GroupCommand, StreamCommand};
use anser_model::{Key, KeyspaceId};
use foldhash::HashMap;
use std::cell::RefCell;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

/// The most IDs of a command that shares a request. It bounds the edits of that request.
const IDS_MAX: usize = 4;
/// The longest time for which acknowledgements gather behind a request in flight.
const GATHERING_MAX: Duration = Duration::from_millis(50);

/// The properties that the commands of one request share.
#[derive(Clone, PartialEq, Eq, Hash)]
struct QueueName {
    keyspace: KeyspaceId,
    stream: Key,
    /// The name of the client whose grants apply.
    caller: String,
    /// See [`Persistence::is_patient`].
    is_patient: bool,
}

/// The unsent acknowledgements, at most one per connection and stream. A queue exists while its task runs.
#[derive(Default)]
pub(super) struct AcknowledgementQueues(RefCell<HashMap<QueueName, Vec<Acknowledgement>>>);

struct Acknowledgement {
    caller: Caller,
    command: Command,
    start_by: Instant,
    /// Whether its client was connected when it joined the queue.
    has_client: bool,
    /// Dropped if the command has had no effect, and must run alone.
    result: oneshot::Sender<Result<Executed, StoreError>>,
}

/// The only command of a request, if it may share one with other connections.
pub(super) fn sharable(commands: &[Command]) -> Option<&Command> {
    let [only @ Command::Stream { command, .. }] = commands else { return None };
    let StreamCommand::Group { command: GroupCommand::Acknowledge(ids), .. } = &**command else {
        return None;
    };
    (ids.len() <= IDS_MAX).then_some(only)
}

impl AcknowledgementQueues {
    /// Returns whether the queue is new.
    fn push(&self, name: QueueName, acknowledgement: Acknowledgement) -> bool {
        let mut queues = self.0.borrow_mut();
        let is_new = !queues.contains_key(&name);
        queues.entry(name).or_default().push(acknowledgement);
        is_new
    }

    /// Takes the commands of the next request, or removes the queue if it is empty.
    fn take(&self, name: &QueueName) -> Option<Vec<Acknowledgement>> {
        let mut queues = self.0.borrow_mut();
        let queue = queues.get_mut(name)?;
        if queue.is_empty() {
            queues.remove(name);
            return None;
        }
        Some(queue.drain(..queue.len().min(COMMANDS_MAX)).collect())
    }
}

impl Store {
    /// Runs a [`sharable`] command. After `None` it has had no effect, and must run alone.
    pub(super) async fn acknowledge(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        key: &Key,
        command: &Command,
        start_by: Instant,
        persistence: Persistence<'_>,
    ) -> Option<Result<Executed, StoreError>> {
        // The request is authorized with the login of only one of its connections.
        self.check_caller(caller).ok()?;
        let name = QueueName {
            keyspace: keyspace.id,
            stream: key.clone(),
            caller: caller.name().to_owned(),
            is_patient: persistence.is_patient,
        };
        let has_client = persistence.presence.is_some_and(|presence| presence() != ClientPresence::Unknown);
        let (result, receiver) = oneshot::channel();
        let acknowledgement = Acknowledgement {
            caller: caller.clone(),
            command: command.clone(),
            start_by,
            has_client,
            result,
        };
        if self.0.acknowledgements.push(name.clone(), acknowledgement) {
            spawn_local(self.clone().drain_acknowledgements(keyspace.clone(), name));
        }
        receiver.await.ok()
    }

    async fn drain_acknowledgements(self, keyspace: Keyspace, name: QueueName) {
        while let Some(batch) = self.0.acknowledgements.take(&name) {
            let is_full = batch.len() == COMMANDS_MAX;
            let request = spawn_local(self.clone().send_acknowledgements(
                keyspace.clone(),
                name.stream.clone(),
                batch,
                name.is_patient,
            ));
            if !is_full {
                // A slower request continues beside the next one.
                let _ = timeout(GATHERING_MAX, request).await;
            }
        }
    }

    async fn send_acknowledgements(
        self,
        keyspace: Keyspace,
        key: Key,
        batch: Vec<Acknowledgement>,
        is_patient: bool,
    ) {
        let Some(oldest) = batch.iter().min_by_key(|member| member.start_by) else { return };
        let commands: Vec<_> = batch.iter().map(|member| member.command.clone()).collect();
        // It may be the first request to find the replicas slow.
        let has_client = batch.iter().any(|member| member.has_client);
        let presence = || if has_client { ClientPresence::Connected } else { ClientPresence::Unknown };
        // A request in doubt cannot see its clients leave, so only the age of its ID limits its patience.
        let limits = match is_patient {
            true => Persistence::patient(oldest.start_by, &|| true),
            false => Persistence::after(oldest.start_by),
        };
        let persistence = Persistence { presence: Some(&presence), ..limits };
        let delivery =
            StoreDelivery::of(&oldest.caller, &keyspace, &key, &commands, oldest.start_by, persistence);
        let result = self.deliver(delivery, key, commands).await;
        match result {
            Ok(Executed { replies, replicas, durable }) => {
                for (member, reply) in batch.into_iter().zip(replies) {
                    let _ = member.result.send(Ok(Executed { replies: vec![reply], replicas, durable }));
                }
            }
            // The members with time left continue to wait, each on its own.
            Err(StoreError::WaitedTooLong) if oldest.start_by <= Instant::now() => {
                for member in batch.into_iter().filter(|member| member.start_by <= Instant::now()) {
                    let _ = member.result.send(Err(StoreError::WaitedTooLong));
                }
            }
            Err(error) if error.is_unknown() || error.is_temporary() => {
                for member in batch {
                    let _ = member.result.send(Err(error.clone()));
                }
            }
            // The refusal may concern only one login, or the size of the whole request.
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fake;
    use anser_model::RingVersion;
    use anser_model::types::operation::{Reply, StreamId};
    use anser_proto::Body;
    use anser_proto::client::{ClientRequest, Failure, Outcome};
    use anser_proto::consensus::register::ExecuteReply;
    use futures_util::future::join_all;

    /// Answers each command with its size, and refuses a request with more than `commands_max`.
    fn coordinator(commands_max: usize) -> impl FnMut(&ClientRequest) -> Option<Body> {
        move |request| {
            let ClientRequest::Execute(execute) = request else { panic!("{request:?}") };
            if execute.request.commands.len() > commands_max {
                return fake::reply(Outcome::Failed(Failure::BadContext("too many".into())));
            }
            let replies = execute.request.commands.iter().map(size).collect();
            let ring_version = RingVersion(1);
            fake::reply(Outcome::Executed(ExecuteReply {
                replies,
                replicas: 3,
                durable: 2,
                fallbacks: 0,
                ring_version,
            }))
        }
    }

    fn size(command: &Command) -> Reply {
        Reply::Integer(command.payload_bytes().try_into().unwrap())
    }

    /// Sends commands of different sizes at once, and checks that each gets its own reply.
    async fn acknowledge_all(store: &Store, caller: &Caller, count: usize) {
        let keyspace = store.keyspace(0).unwrap();
        let start_by = Instant::now() + Duration::from_secs(1);
        let acknowledge = async |number| {
            let command = GroupCommand::Acknowledge(vec![StreamId::MIN]);
            let command = Command::from(StreamCommand::Group { group: vec![0; number].into(), command });
            let expected = [size(&command)];
            let executed = store.execute(caller, &keyspace, Key::new("s").unwrap(), vec![command], start_by);
            assert_eq!(executed.await.unwrap().replies, expected);
        };
        tokio::task::unconstrained(join_all((0..count).map(acknowledge))).await;
    }

    #[test]
    fn concurrent_acknowledgements_share_requests_and_get_their_own_replies() {
        fake::run(coordinator(COMMANDS_MAX), async |store, caller, fake| {
            acknowledge_all(store, caller, COMMANDS_MAX + 10).await;
            assert_eq!(fake.batches.borrow().concat().len(), 2);
            tokio::time::sleep(GATHERING_MAX).await;
            assert!(store.0.acknowledgements.0.borrow().is_empty());
        });
    }

    #[test]
    fn late_acknowledgement_fails_without_the_others_of_its_request() {
        fake::run(coordinator(COMMANDS_MAX), async |store, caller, _| {
            let keyspace = store.keyspace(0).unwrap();
            let start_by = Instant::now() + Duration::from_millis(10);
            let all_admission = store.admit(keyspace.id, usize::MAX, start_by).await.unwrap();
            let late = async {
                let command = Command::from(GroupCommand::Acknowledge(vec![StreamId::MIN]).on("g".into()));
                let key = Key::new("s").unwrap();
                let result = store.execute(caller, &keyspace, key, vec![command], start_by).await;
                assert!(matches!(result, Err(StoreError::WaitedTooLong)));
                drop(all_admission);
            };
            tokio::join!(late, acknowledge_all(store, caller, 2));
        });
    }

    #[test]
    fn acknowledgements_run_alone_after_a_refusal_of_their_request() {
        fake::run(coordinator(1), async |store, caller, fake| {
            acknowledge_all(store, caller, 3).await;
            assert_eq!(fake.batches.borrow().concat().len(), 4);
        });
    }
}
