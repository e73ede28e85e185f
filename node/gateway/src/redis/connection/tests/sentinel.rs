//! The answers of a Sentinel, on both ports.

use super::{Served, Writes, coordinator};
use crate::metrics::CloseReason;
use crate::redis::connection::RedisConnection;
use crate::redis::session::{PortKind, RedisService, Session};
use crate::store::fake;
use std::rc::Rc;

fn serve(port: PortKind, is_ready: bool, input: &str) -> Served {
    let mut served = Served::default();
    fake::run(coordinator(|_, _| None), async |store, caller, fake| {
        fake.is_serving.set(is_ready);
        let service = Rc::new(RedisService::new(store.clone()));
        let client = service.clients.add(store.config().reported_address());
        let session = Session::new(service, client, Some(caller.clone())).on_port(port);
        let stream = tokio::io::join(input.as_bytes(), Writes(&mut served.writes));
        served.reason =
            Some(RedisConnection::new(session, stream, store.sockets().watch_nothing()).run().await);
    });
    served
}

#[test]
fn sentinel_without_a_master_closes_the_connection() {
    for port in [PortKind::Redis, PortKind::Sentinel] {
        for query in ["MASTERS", "MASTER mymaster", "GET-MASTER-ADDR-BY-NAME mymaster"] {
            assert_eq!(serve(port, false, &format!("SENTINEL {query}\n")).words(), "", "{query}");
        }
    }
}

#[test]
fn sentinel_tells_its_id_even_without_a_master() {
    for port in [PortKind::Redis, PortKind::Sentinel] {
        let words = serve(port, false, "SENTINEL MYID\n").words();
        assert!(words.starts_with("$32 "), "{words}");
    }
}

#[test]
fn only_the_question_of_perls_clients_gets_a_null_reply() {
    let question = "SENTINEL get-master-addr-by-name mymaster\n";
    assert_eq!(serve(PortKind::Redis, false, question).words(), "*-1");
    assert_eq!(serve(PortKind::Sentinel, false, question).words(), "");
    for before in ["SENTINEL SENTINELS mymaster", "CLIENT SETINFO LIB-NAME a", "HELLO 3"] {
        let words = serve(PortKind::Redis, false, &format!("{before}\n{question}")).words();
        assert!(!words.ends_with("*-1") && !words.ends_with('_'), "{before}: {words}");
    }
}

#[test]
fn connection_with_other_uses_is_told_that_no_master_is_known() {
    for input in [
        "GET a\nSENTINEL MASTERS\n",
        "SENTINEL MASTERS\nECHO a\n",
        "CLIENT SETINFO LIB-NAME SE.Redis\nSENTINEL MASTERS\n",
    ] {
        let served = serve(PortKind::Redis, false, input);
        assert!(served.words().contains("-IDONTKNOW"), "{input}");
        assert_eq!(served.reason, Some(CloseReason::Client));
    }
}

#[test]
fn only_the_sentinel_port_presents_itself_as_a_sentinel() {
    for (input, mark) in [
        ("INFO server\n", "redis_mode:sentinel"),
        ("INFO\n", "master0:name=mymaster,status=ok,address=127.0.0.1:6379"),
        ("HELLO 3\n", "mode $8 sentinel"),
        ("ROLE\n", "sentinel *1 $8 mymaster"),
    ] {
        assert!(serve(PortKind::Sentinel, true, input).words().contains(mark), "{input}");
        assert!(!serve(PortKind::Redis, true, input).words().contains(mark), "{input}");
    }
}

#[test]
fn sentinel_port_serves_no_data() {
    let served =
        serve(PortKind::Sentinel, true, "GET a\nSELECT 0\nPUBLISH a b\nPUBSUB CHANNELS\nMULTI\nPING\n");
    assert_eq!(served.words(), "-ERR -ERR -ERR -ERR -ERR +PONG");
}

#[test]
fn patterns_for_events_have_their_own_limit() {
    let patterns: Vec<String> = (0..65).map(|number| number.to_string()).collect();
    let input = format!("PSUBSCRIBE {}\n", patterns.join(" "));
    assert_eq!(serve(PortKind::Sentinel, true, &input).words(), "-ERR");
}
