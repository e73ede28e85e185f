//! Tests with connections on two request threads of one node. Both run on the test's thread, in virtual time.

use super::conversations::Client;
use super::{RedisConnection, Served, Writes, coordinator};
use crate::auth::Caller;
use crate::config::Config;
use crate::redis::session::events::SWITCH_MASTER;
use crate::redis::session::pubsub::commands::take_messages;
use crate::redis::session::{RedisService, Session, SharedService, sentinel};
use crate::store::fake::{self, FakeNode};
use anser_resp::{ConnectionAction, Protocol, SubscriptionAction, TopicKind};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader, ReadBuf};

const BUDGET_BYTES: usize = 4 << 20;

struct RequestThread {
    service: Rc<RedisService>,
    caller: Caller,
}

impl RequestThread {
    fn session(&self) -> Session {
        let client = self.service.clients.add(([127, 0, 0, 1], 1).into());
        Session::new(self.service.clone(), client, Some(self.caller.clone()))
    }

    fn connect(&self) -> Client {
        let (near, far) = tokio::io::duplex(1 << 10);
        let connection =
            RedisConnection::new(self.session(), far, self.service.store.sockets().watch_nothing());
        let session = connection.session.clone();
        tokio::task::spawn_local(connection.run());
        Client { stream: BufReader::new(near), session }
    }

    fn announce(&self, payload: &str) {
        self.service.pubsub.announce(SWITCH_MASTER, payload.to_owned(), &self.service);
    }
}

fn with_threads(test: impl AsyncFnOnce([RequestThread; 2], &FakeNode)) {
    let config = Config { buffer_bytes_max: BUDGET_BYTES, ..fake::config() };
    fake::run_with(config, coordinator(|_, _| None), async |store, caller, fake| {
        fake.join(fake::record());
        let shared = SharedService::new(store.config());
        let threads = [store.clone(), fake.second_store()].map(|store| RequestThread {
            service: Rc::new(shared.clone().with_store(store)),
            caller: caller.clone(),
        });
        test(threads, fake).await;
    });
}

async fn bulk_reply(client: &mut Client, input: &str) -> String {
    client.send(input).await;
    let length: usize = client.line().await[1..].parse().unwrap();
    let mut text = vec![0; length + 2];
    client.stream.read_exact(&mut text).await.unwrap();
    String::from_utf8(text).unwrap()
}

async fn subscribe(client: &mut Client) {
    client.expect("SUBSCRIBE +switch-master\n", "*3 $9 subscribe $14 +switch-master :1").await;
}

#[test]
fn client_list_and_info_cover_all_threads() {
    with_threads(async |[first, second], _| {
        let mut observer = first.connect();
        let mut worker = second.connect();
        worker.expect("CLIENT SETNAME worker\nCLIENT ID\n", "+OK :2").await;
        subscribe(&mut worker).await;
        let list = bulk_reply(&mut observer, "CLIENT LIST\n").await;
        assert!(list.contains("name=worker") && list.contains(" sub=1"), "{list}");
        let info = bulk_reply(&mut observer, "INFO\n").await;
        for field in ["connected_clients:2", "total_commands_processed:5", "pubsub_channels:1"] {
            assert!(info.lines().any(|line| line == field), "{field}: {info}");
        }
    });
}

#[test]
fn slow_subscriber_gives_way_to_a_connection_of_another_thread() {
    with_threads(async |[first, second], _| {
        let mut slow = second.connect();
        subscribe(&mut slow).await;
        first.announce(&"m".repeat(BUDGET_BYTES - (64 << 10)));
        assert!(!slow.session.client.is_evicted());
        let value = "v".repeat(128 << 10);
        let input = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len());
        first.connect().expect(&input, "+OK").await;
        assert!(slow.session.client.is_evicted());
    });
}

#[test]
fn one_monitor_closes_a_referred_connection_of_another_thread() {
    with_threads(async |[first, second], fake| {
        tokio::task::spawn_local(sentinel::monitor::run(first.service.clone()));
        first.connect().expect("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster\n", "*2").await;
        let mut referred = second.connect();
        referred.expect("GET k\n", "$-1").await;
        subscribe(&mut referred).await;
        fake.is_serving.set(false);
        assert_eq!(referred.line().await, "");
    });
}

#[test]
fn message_waits_for_the_reply_that_subscribes_or_changes_the_protocol() {
    with_threads(async |[first, second], _| {
        let session = second.session();
        // The first byte of a message shows its protocol.
        let take =
            || Vec::from_iter(take_messages(&session).unwrap().iter().map(|message| message.bytes()[0]));
        let subscription = SubscriptionAction::Add(TopicKind::Channel, vec![SWITCH_MASTER.into()]);
        session.run(ConnectionAction::Subscription(subscription)).await;
        first.announce("a");
        assert_eq!(take(), b"");
        let protocol = Some(Protocol::Resp3);
        session.run(ConnectionAction::Hello { protocol, credentials: None, name: None }).await;
        first.announce("b");
        assert_eq!(take(), b"*");
        assert_eq!(take(), b">");
    });
}

/// Yields one command per read. Another thread delivers a message during each, in the middle of a turn.
struct RacingInput<'a> {
    commands: std::slice::Iter<'a, &'a str>,
    publisher: &'a RequestThread,
}

impl AsyncRead for RacingInput<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(command) = self.commands.next() {
            self.publisher.announce("news");
            buffer.put_slice(command.as_bytes());
        }
        Poll::Ready(Ok(()))
    }
}

#[test]
fn message_that_arrives_during_a_turn_precedes_the_next_reply() {
    for (command, reply) in [("UNSUBSCRIBE\n", "*3 $11 unsubscribe"), ("RESET\n", "+RESET")] {
        with_threads(async |[first, second], _| {
            let commands = ["SUBSCRIBE +switch-master\n", command];
            let input = RacingInput { commands: commands.iter(), publisher: &first };
            let mut served = Served::default();
            let stream = tokio::io::join(input, Writes(&mut served.writes));
            let input_watch = second.service.store.sockets().watch_nothing();
            RedisConnection::new(second.session(), stream, input_watch).run().await;
            let words = served.words();
            assert!(
                words.contains(&format!(":1 *3 $7 message $14 +switch-master $4 news {reply}")),
                "{words}"
            );
        });
    }
}

/// I-276: a client's own message follows the reply of the command that published it.
#[test]
fn message_follows_the_reply_of_the_command_that_publishes() {
    for (input, replies) in
        [("PUBLISH c m\nPING\n", ":0"), ("MULTI\nPUBLISH c m\nEXEC\nPING\n", "+OK +QUEUED *1 :0")]
    {
        with_threads(async |[first, second], fake| {
            let mut client = second.connect();
            client.session.client.set_protocol(Protocol::Resp3);
            client.expect("SUBSCRIBE +switch-master\n", ">3 $9 subscribe $14 +switch-master :1").await;
            fake.delay.set(Duration::from_millis(200));
            client.send(input).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            // Like the client's own message, this one arrives while the command waits for the coordinator.
            first.announce("m");
            client.expect("", &format!("{replies} >3 $7 message $14 +switch-master $1 m +PONG")).await;
        });
    }
}
