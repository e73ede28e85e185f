//! Tests of load shedding: which requests it refuses, and when.

use crate::rig::{Rig, TIMEOUT_US, get, outcome, put_minted_by};
use anser_model::Level;
use anser_proto::client::{Failure, Outcome, PutRequest};
use anser_proto::{Envelope, Role};

/// A coordinator whose puts have timed out for two seconds, with none left in flight.
fn stalled() -> Rig {
    let mut rig = Rig::with_capacity(1000);
    for _ in 0..200 {
        rig.put(put_minted_by(true));
        rig.pass(10_000);
    }
    rig.pass(TIMEOUT_US);
    assert_eq!(rig.machine.inflight(), 0);
    rig
}

fn is_started(sent: &[Envelope]) -> bool {
    sent.iter().all(|envelope| envelope.to.role == Role::Replica)
}

#[test]
fn puts_beyond_the_limit_are_refused_without_effect() {
    let mut rig = stalled();
    assert_eq!((0..100).filter(|_| is_started(&rig.put(put_minted_by(true)))).count(), 32);
    let sent = rig.put(put_minted_by(true));
    assert_eq!((sent.len(), outcome(&sent)), (1, Outcome::Failed(Failure::Overloaded)));
}

#[test]
fn reads_local_writes_and_forwarded_puts_pass_the_limit_on_puts() {
    let mut rig = stalled();
    while is_started(&rig.put(put_minted_by(true))) {}
    for _ in 0..100 {
        assert!(is_started(&rig.get(get())));
        assert!(is_started(&rig.put(PutRequest { level: Some(Level::LocalQuorum), ..put_minted_by(true) })));
        assert!(is_started(&rig.forwarded(put_minted_by(true))));
    }
}
