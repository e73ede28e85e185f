//! Tests that the stores of two request threads behave like one.

use super::{READ, WRITE, attempts, execute};
use crate::auth::{Caller, PasswordFile, PasswordHash};
use crate::config::Config;
use crate::fallbacks::FallbackLog;
use crate::refusals::Refusals;
use crate::store::fake::{self, FakeNode, WALL_MS, done};
use crate::store::large_reads::KeyReads;
use crate::store::{Keyspace, PAGES_MAX, Scope, SharedStore, Store, StoreError, Walk};
use anser_model::ring::{Change, ChangeId, Properties};
use anser_model::types::operation::{Command, SetCommand};
use anser_model::{Hlc, Key, KeyspaceId, KeyspaceName, NodeId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::gateway::{GatewayReply, GatewayRequest, gateway_of};
use anser_proto::{Body, Envelope};
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// In virtual time, a pause ends once no task can run.
const PAUSE: Duration = Duration::from_millis(10);

fn run(test: impl AsyncFnOnce([&Store; 2], &Caller, &FakeNode)) {
    fake::run(
        |_| done(),
        async |first, caller, fake| test([first, &fake.second_store()], caller, fake).await,
    );
}

#[test]
fn node_wide_state_can_cross_threads() {
    fn is_shareable<T: Send + Sync>() {}
    is_shareable::<(SharedStore, Caller, Keyspace, Refusals, FallbackLog)>();
}

#[test]
fn writes_of_all_threads_have_one_writer_and_one_order() {
    run(async |[first, second], caller, fake| {
        for store in [first, second, second, first] {
            execute(store, caller, WRITE).await.unwrap();
        }
        let writes = attempts(fake);
        assert!(writes[1].issued > Hlc::from_ms(WALL_MS + 500), "it follows the other thread's reply");
        for [earlier, later] in writes.array_windows() {
            assert_eq!(earlier.rid.writer, later.rid.writer);
            assert!(earlier.rid.seq < later.rid.seq && earlier.issued < later.issued);
        }
    });
}

#[test]
fn threads_share_the_admission_limit() {
    run(async |stores, caller, fake| {
        fake.is_holding.set(true);
        let requests = join_all(stores.repeat(4).into_iter().map(|store| execute(store, caller, READ)));
        let release = async {
            sleep(PAUSE).await;
            assert_eq!(attempts(fake).len(), fake::config().requests_max);
            fake.release();
        };
        let (results, ()) = tokio::join!(requests, release);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    });
}

#[test]
fn read_that_was_large_on_one_thread_waits_on_another() {
    const MEMBERS: Command = Command::Set(SetCommand::Members);
    run(async |[first, second], caller, _| {
        let read = KeyReads { keyspace: KeyspaceId(1), key: &Key::new("k").unwrap(), commands: &[MEMBERS] };
        let _encoding = first.hold_elements(4 << 20);
        first.node_wide().large_reads.record(read, 1 << 20);
        assert_eq!(execute(second, caller, MEMBERS).await, Err(StoreError::WaitedTooLong));
        first.node_wide().large_reads.record(read, 1);
        execute(second, caller, MEMBERS).await.unwrap();
    });
}

#[test]
fn growth_through_all_threads_adds_up_to_a_bulk_load() {
    run(async |stores, _, _| {
        let keyspace = stores[0].keyspace(0).unwrap();
        let key = Key::new("k").unwrap();
        for store in stores {
            assert!(!store.is_being_filled(&keyspace, &key));
            store.record_growth(&keyspace, &key, 128 << 10);
        }
        assert!(stores.iter().all(|store| store.is_being_filled(&keyspace, &key)));
    });
}

#[test]
fn threads_share_the_limit_on_scan_pages() {
    let config = Config { requests_max: 2 * PAGES_MAX, ..fake::config() };
    fake::run_with(
        config,
        |_| None,
        async |first, caller, fake| {
            fake.join(fake::record());
            let second = fake.second_store();
            let scan = async |store: &Store| {
                let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                Walk::new(&scope, 0).step().await
            };
            let scans = join_all([first, &second].repeat(PAGES_MAX).into_iter().map(scan));
            assert!(timeout(PAUSE, scans).await.is_err());
            assert_eq!(fake.batches.borrow().iter().flatten().count(), PAGES_MAX);
        },
    );
}

#[test]
fn keyspace_that_one_thread_creates_is_not_proposed_by_another() {
    let config = Config { is_development: true, ..fake::config() };
    fake::run_with(
        config,
        |_| None,
        async |first, caller, fake| {
            fake.join(fake::record());
            let second = fake.second_store();
            let selections = join_all([first, &second].map(|store| store.select(caller, 1)));
            assert!(timeout(PAUSE, selections).await.is_err());
            assert_eq!(fake.unanswered.borrow().len(), 1);
        },
    );
}

#[test]
fn new_ring_record_applies_to_every_thread() {
    run(async |stores, _, fake| {
        let ids = || stores.map(|store| store.keyspace(0).unwrap().id);
        assert_eq!(ids(), [KeyspaceId(1); 2]);
        let mut record = fake::record();
        record.keyspaces[0].id = KeyspaceId(2);
        fake.join(record);
        assert_eq!(ids(), [KeyspaceId(2); 2]);
    });
}

#[test]
fn stall_that_one_thread_has_noticed_applies_to_another() {
    run(async |stores, _, fake| {
        let inputs = stores.map(|store| store.sockets().watch_nothing());
        fake.stall(Duration::from_secs(3));
        assert!(inputs.iter().all(|input| input.has_waited()));
    });
}

#[test]
fn totals_and_log_limits_cover_all_threads() {
    run(async |[first, second], _, _| {
        for store in [first, second] {
            store.metrics().commands(3);
            store.metrics().error(b"ERR");
        }
        assert_eq!(first.metrics().total(|totals| &totals.commands), 6);
        assert_eq!(second.metrics().errors_by_code()[..2], [2, 0]);
        assert!(first.log_in(b"nobody", b"").await.unwrap().is_none());
        assert_eq!(second.node_wide().warnings.admit(("login", String::new())), None);
    });
}

#[test]
fn password_is_hashed_once_and_its_removal_applies_to_every_thread() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write_account = |name| {
        let mut passwords = PasswordFile::default();
        passwords.set(name, PasswordHash::derive(b"", [1; 16], 1000.try_into().unwrap()));
        std::fs::write(&file, passwords.to_string()).unwrap();
    };
    write_account("default");
    let config = Config { password_file: Some(file.path().into()), ..fake::config() };
    fake::run_with(
        config,
        |_| None,
        async |first, first_caller, fake| {
            let second = fake.second_store();
            let second_caller = second.authenticate(None, b"").now_or_never().unwrap().unwrap();
            assert!(!second.is_revoked(&second_caller));
            write_account("other");
            let removal = async {
                while !first.is_revoked(first_caller) {
                    sleep(PAUSE).await;
                }
            };
            timeout(Duration::from_secs(60), removal).await.unwrap();
            assert!(second.is_revoked(&second_caller));
        },
    );
}

#[test]
fn reply_of_a_peer_reaches_the_thread_that_asked() {
    run(async |[first, second], _, fake| {
        let peer = NodeId([2; 16]);
        let described = GatewayReply::Described { address: fake::config().sentinel.address, is_ready: true };
        let ask = async |store: &Store| store.ask_peer(peer, GatewayRequest::Describe, 100).await;
        let answer_second = async {
            sleep(PAUSE).await;
            let request = fake.unanswered.take().into_iter().find(|sent| sent.op.generation == 1).unwrap();
            assert_eq!(request.from, gateway_of(first.own_id()));
            let body = Body::GatewayReply(described.clone());
            let reply = Envelope { from: request.to, to: request.from, body, ..request };
            fake.mailboxes.get(0).unwrap().push(vec![reply]);
        };
        let (of_first, of_second, ()) = tokio::join!(ask(first), ask(second), answer_second);
        assert_eq!([of_first, of_second], [None, Some(described)]);
    });
}

#[test]
fn scan_takes_its_turn_among_the_waiting_pages_of_another_keyspace() {
    let config = Config { requests_max: 2 * PAGES_MAX, ..fake::config() };
    let denial = |_: &_| fake::reply(Outcome::Failed(Failure::NotAllowed));
    fake::run_with(config, denial, async |store, caller, fake| {
        let name = KeyspaceName::new("db1").unwrap();
        let change = Change::CreateKeyspace { name, properties: Properties::default() };
        fake.join(fake::record().next(ChangeId(1), &change).unwrap().unwrap());
        fake.delay.set(PAUSE);
        let started = Instant::now();
        let scan = async |index: u32| {
            let scope = Scope::new(store, caller, &store.keyspace(index).unwrap());
            assert!(Walk::new(&scope, 0).step().await.is_err());
            started.elapsed()
        };
        let neighbour = async {
            sleep(PAUSE / 2).await;
            scan(0).await
        };
        let (_, time) = tokio::join!(join_all([1; 8 * PAGES_MAX].map(scan)), neighbour);
        assert_eq!(time, 2 * PAUSE);
    });
}
