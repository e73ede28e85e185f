//! I-271: concurrent updates of a sketch merge into their union, which every reader sees as one string.

use super::random::Random;
use super::{Replica, command, heal, replicas, replicas_after};
use crate::state::Supersedes;
use crate::types::operation::{Command, Expiry, KeyCommand, Rejection, Reply, StringCommand, Value};
use crate::types::sketch::Sketch;
use crate::{Hlc, KeyState};
use bytes::Bytes;

fn sketch(elements: &str) -> Bytes {
    let mut sketch = Sketch::default();
    for element in elements.split_whitespace() {
        sketch.insert(element.as_bytes());
    }
    sketch.encode()
}

fn write(elements: &str) -> Vec<Command> {
    vec![Command::Key(KeyCommand::Write { value: Value::Bytes(sketch(elements)), expiry: Expiry::Never })]
}

fn shown(replica: &Replica) -> Vec<Bytes> {
    replica.state.shown(100).into_iter().map(|shown| shown.value).collect()
}

#[track_caller]
fn assert_holds(replica: &Replica, elements: &str) {
    assert_eq!(replica.read(100, "GET"), Reply::Bytes(sketch(elements)));
    assert_eq!(shown(replica), [sketch(elements)]);
}

#[test]
fn concurrent_updates_of_a_sketch_merge_into_their_union() {
    let [mut a, mut b, mut c] = replicas();
    c.update(10, &[write("restored")]);
    a.run(20, "PFADD a");
    b.update(20, &[vec![Command::String(StringCommand::MergeSketch(sketch("b")))]]);
    heal(&mut a, &mut b);
    assert_holds(&a, "a b");
    heal(&mut a, &mut c);
    assert_holds(&a, "restored a b");
    a.run(30, "PFADD later");
    assert_holds(&a, "restored a b later");
    assert_eq!(a.state.cells().count(), 1);
}

#[test]
fn later_write_of_the_whole_key_wins_and_an_earlier_one_loses() {
    for rival in ["DEL", "SET text", "SET 5; INCRBY 1"] {
        let [mut a, mut b] = replicas_after(10, "PFADD old");
        a.run(20, rival);
        b.run(30, "PFADD new");
        b.merge(&a.state);
        assert_holds(&b, "old new");
        a.run(40, rival);
        b.merge(&a.state);
        assert_eq!(shown(&b), shown(&a), "{rival}");
    }
}

#[test]
fn put_that_supersedes_nothing_stays_as_a_sibling() {
    let [mut a] = replicas_after(10, "PFADD a");
    a.put(Hlc::from_ms(20), Some("text"), None, Supersedes::Nothing);
    assert_eq!(shown(&a), [sketch("a"), Bytes::from("text")]);
    assert!(a.context(100).is_err());
}

#[test]
fn known_elements_and_rejected_additions_write_nothing() {
    let [mut a] = replicas_after(10, "PFADD a b");
    let before = a.state.clone();
    a.executor.value_bytes_max = 16;
    assert_eq!(a.run(20, "PFADD b a"), Reply::Integer(0));
    assert_eq!(a.run(20, "PFADD c"), Reply::Rejected(Rejection::ValueTooLarge { limit: 16 }));
    assert_eq!(a.state, before);
    assert!(command("PFADD a").stores_data());
}

#[test]
fn sketch_gets_the_default_ttl_and_keeps_it() {
    let [mut a] = replicas();
    a.executor.default_ttl_ms = Some(60);
    a.run(10, "PFADD a");
    assert_eq!(a.run(20, "PFADD b; EXPIRETIME"), Reply::Integer(70));
    assert_eq!(a.read(70, "GET"), Reply::Nil);
    a.run(80, "PFADD c");
    assert_holds(&a, "c");
}

#[test]
fn merges_in_any_order_keep_every_addition() {
    for seed in 0..8 {
        let mut random = Random(seed);
        let mut all = replicas::<3>();
        let mut elements = String::from("restored");
        all[0].update(1, &[write(&elements)]);
        let mut states = vec![all[0].state.clone()];
        for step in 0..20 {
            let replica = &mut all[random.below(3)];
            replica.merge(&random.pick(&states));
            replica.run(10 + random.below(20) as u64, &format!("PFADD {step}"));
            elements += &format!(" {step}");
            states.push(replica.state.clone());
        }
        let [mut forward, mut backward] = replicas();
        states.iter().for_each(|state| forward.merge(state));
        states.iter().rev().for_each(|state| backward.merge(state));
        assert_eq!(forward.state, backward.state, "seed {seed}");
        assert_holds(&forward, &elements);
        assert!(forward.state.cells().count() <= all.len());
    }
}

#[test]
fn entry_of_a_sketch_has_its_golden_bytes() {
    let [a] = replicas_after(10, "PFADD");
    let mut encoded = a.state.encode().to_vec();
    let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("sketches.txt").trim());
    // The run no longer covers all buckets.
    *encoded.last_mut().unwrap() = 0;
    assert!(KeyState::decode(&encoded).is_err());
}
