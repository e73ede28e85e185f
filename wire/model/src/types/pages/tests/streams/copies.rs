//! Streams as whole values, as JSON and in pieces.

use super::*;
use crate::types::pages::tests::commands::Random;

fn content(store: &mut Store) -> Option<Collection> {
    match store.run(Command::Get) {
        Reply::Value(Some(Entry { value: Value::Collection(stream), .. })) => Some(stream),
        Reply::Value(None) => None,
        other => panic!("{other:?}"),
    }
}

/// JSON has neither the index nor the length, and a write repairs all other relations between elements.
fn assert_consistent(store: &mut Store) {
    let Some(stream) = content(store) else { return };
    assert_eq!(Collection::from_json(&stream.to_json()).as_ref(), Some(&stream));
    let mut copy = Store::new(None);
    copy.run(write(stream.clone()));
    assert_eq!(content(&mut copy), Some(stream));
}

/// I-262: a stream's header counts its entries, and its index names exactly its pending entries, whose groups
/// and consumers exist. Also checked by `streams_match_the_model`.
#[test]
fn every_command_leaves_a_consistent_stream() {
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let mut store = Store::new(None);
        for _ in 0..150 {
            let command = random.command(Kind::Stream);
            let before = content(&mut store);
            if matches!(store.run(command.clone()), Reply::Rejected(_)) || command.is_read() {
                assert_eq!(content(&mut store), before, "{command:?}");
            }
            assert_consistent(&mut store);
        }
    }
}

/// I-264: any elements that a client writes are refused, or give a stream that meets I-262. A repeated piece
/// changes nothing. Also checked by `repeated_pieces_of_a_busy_stream_restore_its_start`.
#[test]
fn damaged_streams_are_refused_or_repaired() {
    let encoded = postcard::to_allocvec(&sample()).unwrap();
    let mut refusals = 0;
    // The first byte is the type.
    for offset in 1..encoded.len() {
        let mut damaged = encoded.clone();
        damaged[offset] ^= 1;
        let Ok(stream) = postcard::from_bytes::<Collection>(&damaged) else { continue };
        let mut store = Store::new(None);
        store.run(write(sample()));
        if store.run(write(stream)) == Reply::Rejected(StreamRejection::Malformed.into()) {
            refusals += 1;
            assert_eq!(content(&mut store), Some(sample()));
        }
        assert_consistent(&mut store);
    }
    assert!(refusals > 0);
}

#[test]
fn json_of_a_stream_is_strict() {
    assert_eq!(sample().to_json(), SAMPLE);
    for (valid, invalid) in
        [(":5", ":-5"), (":5", ":5.5"), ("active_ms", "other"), ("1-0", "0-0"), ("2-1", "x")]
    {
        assert_eq!(Collection::from_json(&SAMPLE.replace(valid, invalid)), None, "{invalid}");
    }
}

#[test]
fn repeated_pieces_of_a_busy_stream_restore_its_start() {
    let mut source = filled(PageSizes::default(), 120, 10_000);
    source.run(read("a", 2));
    let expected = source.group_info();
    let mut copy = Store::new(PageSizes::default());
    let mut bookmark = None;
    for number in 1..=3 {
        let Reply::Piece(piece) = source.run(Command::Piece(PieceCommand::Read(bookmark))) else {
            panic!("no piece")
        };
        let Piece { elements, next, .. } = *piece;
        assert_eq!(next.is_none(), number == 3);
        bookmark = next;
        assert_eq!(copy.run(StreamCommand::Contains(elements.clone())), Reply::Integer(0));
        let extend = Command::from(StreamCommand::Extend(elements.clone()));
        assert_eq!(copy.run(if number == 1 { write(elements.clone()) } else { extend.clone() }), Reply::Done);
        copy.settle();
        assert_eq!(copy.run(extend), Reply::Done);
        assert_eq!(copy.run(StreamCommand::Contains(elements)), Reply::Integer(1));
        source.run(read("b", 2));
        source.run(add(NewStreamId::InMs(120 + number), None));
    }
    assert_eq!(copy.run(StreamCommand::Length), Reply::Integer(120));
    assert_eq!(copy.group_info(), expected);
    assert_eq!(copy.ask(StreamCommand::LastId), StreamReply::Id(id(122)));
}
