//! The order of turns and pops across threads.

use super::watch::run_probe;
use super::*;
use crate::store::fake;
use anser_model::types::operation::ListCommand;
use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

#[test]
fn turns_from_another_thread_follow_the_order_of_arrival_and_are_not_lost() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let blocked = Arc::<Blocked>::default();
            let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
            let key = Key::new("jobs").unwrap();
            let keys = [(&key, QueueDemand::Elements(1))];
            let join = || {
                blocked
                    .join(blocked.arrive(), scope.clone(), &keys, &Command::List(ListCommand::Length))
                    .unwrap()
            };
            let leaving = join();
            let second = join();
            let third = join();
            assert_eq!(lock(&blocked.0).queues.len(), 1);
            // Only the last client has begun to wait.
            let mut third_turn = std::pin::pin!(third.turn());
            assert!(third_turn.as_mut().now_or_never().is_none());
            let queue = leaving.queues[0];
            std::thread::scope(|threads| {
                threads.spawn(|| lock(&blocked.0).record_count(queue, 1));
            });
            drop(leaving);
            assert!(third_turn.as_mut().now_or_never().is_none());
            assert_eq!(second.turn().now_or_never(), Some(Ok(key.clone())));
            second.pass_on(&key);
            assert_eq!(third_turn.now_or_never(), Some(Ok(key.clone())));
        },
    );
}

#[test]
fn pops_of_all_threads_are_sent_as_one_batch_even_if_the_last_client_leaves() {
    fake::run(
        |_| None,
        async |store, caller, fake| {
            let blocked = Arc::<Blocked>::default();
            let key = Key::new("jobs").unwrap();
            let keys = [(&key, QueueDemand::Elements(1))];
            let keyspace = store.keyspace(0).unwrap();
            let probe = Command::List(ListCommand::Length);
            let other = fake.second_store();
            let [first, second, leaving] = [store, &other, store].map(|store| {
                blocked.join(blocked.arrive(), Scope::new(store, caller, &keyspace), &keys, &probe).unwrap()
            });
            lock(&blocked.0).record_count(first.queues[0], 3);
            let ending = CancellationToken::new();
            let pop = async |places: &Places| {
                let turn = turn::HeldTurn::new(places, places.turn().await.unwrap());
                // Any request for the key stands for the pop.
                let scope = Scope::new(&places.store, caller, &keyspace);
                turn.pop_in_order(PopKind::Request, &ending, run_probe(&scope, &key, &probe)).await
            };
            // The later client's thread runs first, and so has to be polled again.
            let mut pops = std::pin::pin!(async { tokio::join!(biased; pop(&second), pop(&first)) });
            for _ in 0..2 {
                assert!(pops.as_mut().now_or_never().is_none());
            }
            assert!(fake.batches.borrow().is_empty());
            drop(leaving);
            assert_eq!(fake.batches.borrow().iter().map(Vec::len).collect::<Vec<_>>(), [2]);
        },
    );
}

/// I-267: a node gives turns in the order in which commands began, and withholds an element for each turn
/// that outlasts a count. A new blocking pop leaves a key alone unless it has more elements than earlier
/// clients, and a woken one tries its keys in order. It times out only after it has seen each key empty. Also
/// checked by `newcomer_takes_only_what_the_waiting_clients_leave`, `woken_pop_prefers_its_first_key`,
/// `command_that_has_yielded_to_a_stuck_client_does_not_time_out_beside_an_element` and
/// `count_during_a_turn_lets_no_later_client_race_for_the_same_element`.
#[test]
fn client_keeps_its_rank_although_a_later_one_joins_first() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let blocked = Arc::<Blocked>::default();
            let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
            let key = Key::new("jobs").unwrap();
            let keys = [(&key, QueueDemand::Elements(1))];
            let join = |arrival| {
                blocked.join(arrival, scope.clone(), &keys, &Command::List(ListCommand::Length)).unwrap()
            };
            let earlier = blocked.arrive();
            let second = join(blocked.arrive());
            let first = join(earlier);
            lock(&blocked.0).record_count(first.queues[0], 1);
            assert!(second.turn().now_or_never().is_none());
            assert!(first.turn().now_or_never().is_some());
        },
    );
}

#[test]
fn probe_wakes_a_reader_once_although_its_entry_is_gone() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let blocked = Arc::<Blocked>::default();
            let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
            let key = Key::new("events").unwrap();
            let keys = [(&key, QueueDemand::EntriesAfter(StreamId::MIN))];
            let probe = Command::from(StreamCommand::LastEntryId);
            let reader = blocked.join(blocked.arrive(), scope, &keys, &probe).unwrap();
            let record = || {
                lock(&blocked.0).record_probe(reader.queues[0], Reply::from(StreamReply::Id(StreamId::MAX)));
            };
            record();
            assert!(reader.turn().now_or_never().is_some());
            let mut next = std::pin::pin!(reader.turn());
            assert!(next.as_mut().now_or_never().is_none());
            record();
            assert!(next.now_or_never().is_some());
            // This probe ends while the reader is busy, and may have seen a later state.
            record();
            assert!(reader.turn().now_or_never().is_some());
        },
    );
}

#[test]
fn aborted_client_passes_its_turn_on_unless_it_has_used_it() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let blocked = Arc::<Blocked>::default();
            let key = Key::new("jobs").unwrap();
            let keys = [(&key, QueueDemand::Elements(1))];
            let [aborted, second, third] = [(); 3].map(|()| {
                let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                blocked.join(blocked.arrive(), scope, &keys, &Command::List(ListCommand::Length)).unwrap()
            });
            lock(&blocked.0).record_count(aborted.queues[0], 1);
            let popping = async move {
                let _turn = turn::HeldTurn::new(&aborted, aborted.turn().await.unwrap());
                std::future::pending::<()>().await;
            };
            assert!(popping.now_or_never().is_none());
            turn::HeldTurn::new(&second, second.turn().now_or_never().unwrap().unwrap()).use_up();
            drop(second);
            assert!(third.turn().now_or_never().is_none());
        },
    );
}

#[test]
fn count_during_a_turn_lets_no_later_client_race_for_the_same_element() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let blocked = Arc::<Blocked>::default();
            let key = Key::new("jobs").unwrap();
            let keys = [(&key, QueueDemand::Elements(1))];
            let [first, second, third, fourth, fifth] = [(); 5].map(|()| {
                let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                blocked.join(blocked.arrive(), scope, &keys, &Command::List(ListCommand::Length)).unwrap()
            });
            let queue = first.queues[0];
            let count = |elements| lock(&blocked.0).record_count(queue, elements);
            let has_turn = |places: &Places| !lock(&blocked.0).client(places.arrival).is_idle();
            count(1);
            assert!(first.turn().now_or_never().is_some());
            count(1);
            assert!(!has_turn(&second));

            // The pop has found nothing, so the counted element may be a new one.
            assert!(first.turn().now_or_never().is_some());
            count(1);
            assert!(!has_turn(&second));

            // The pop has succeeded, possibly before the count.
            drop(first);
            assert!(has_turn(&second));

            // An unused turn and its withheld element are offered once.
            count(1);
            drop(second);
            assert!(has_turn(&third));
            assert!(!has_turn(&fourth));

            count(2);
            assert!(has_turn(&fourth));

            // One of two pops has succeeded, so the remaining element belongs to the other.
            assert!(third.turn().now_or_never().is_some());
            count(1);
            drop(third);
            assert!(!has_turn(&fifth));

            // The other client is stuck.
            tokio::time::sleep(STALLED_TURN_AGE).await;
            assert!(!has_turn(&fifth));
            count(1);
            assert!(has_turn(&fifth));
        },
    );
}
