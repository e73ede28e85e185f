//! Properties of arbitrary commands.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Typed commands, decoded from bytes that favour small numbers, short strings and extreme integers.
fn command() -> impl Strategy<Value = Option<Command>> {
    let extreme = |first| [&[first][..], &[0xff; 8], &[1]].concat();
    let part = prop_oneof![
        12 => (0..4_u8).prop_map(|byte| vec![byte]),
        3 => (b'0'..b'4').prop_map(|digit| vec![1, digit]),
        2 => prop_oneof![Just(extreme(0xff)), Just(extreme(0xfe))],
        1 => prop_oneof![Just(f64::INFINITY), Just(f64::NEG_INFINITY), any::<f64>()].prop_map(|it| it.to_le_bytes().to_vec()),
    ];
    (5..11_u8, 0..14_u8, vec(part, 24)).prop_map(|(kind, variant, parts)| {
        postcard::from_bytes(&[vec![kind, variant], parts.concat()].concat()).ok()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_command_agrees_with_its_classification_and_leaves_a_valid_value(commands in vec(command(), 64)) {
        let members = || words("0 1 2").into_iter();
        let mut keys = [
            None,
            entry(string("12"), 5, Some(u64::MAX)),
            holding(Collection::map(members().zip(members()))),
            holding(Collection::set(members())),
            holding(Collection::sorted_set(members().zip([f64::INFINITY, 1.0, 1.0].map(score)))),
            holding(Collection::list(members())),
        ];
        for (command, key) in commands.iter().flatten().flat_map(|command| (0..6).map(move |key| (command, key))) {
            let before = &keys[key];
            let mut after = keys[key].clone();
            let (reply, changed) = execute(command, &mut after, &ENVIRONMENT);
            if command.is_read() || matches!(reply, Reply::Rejected(_)) {
                prop_assert_eq!((changed, &after), (None, before));
            }
            let size = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.value.payload_bytes());
            prop_assert!(command.stores_data() || size(&after) <= size(before));
            prop_assert!(reply.payload_bytes() <= REPLY_BYTES_MAX * 2);
            prop_assert_eq!(postcard::from_bytes(&postcard::to_allocvec(&after).unwrap()), Ok(after.clone()));
            let kind = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.value.kind());
            if kind(&after) == kind(before) {
                keys[key] = after;
            }
        }
    }

    #[test]
    fn bulk_changes_equal_single_ones(batches in vec(vec((0..40_u8, any::<Option<u8>>()), 0..40), 4)) {
        let mut collection = Collection::new(Kind::Map);
        let mut model = BTreeMap::new();
        let bytes = |byte| Bytes::from(vec![byte]);
        for batch in batches {
            let mut changes: Vec<_> = batch.into_iter().map(|(name, content)| (bytes(name), content.map(bytes))).collect();
            model.extend(changes.clone());
            collection.change(&mut changes);
            let expected = model.iter().filter_map(|(name, content)| Some((name.clone(), content.clone()?)));
            prop_assert_eq!(&collection, &Collection::from_valid(Kind::Map, expected.collect()));
        }
    }

    #[test]
    fn json_round_trips_and_any_text_is_safe(texts in vec("[\\x00-\\x7f\\PC]{0,4}", 4), binary: Vec<u8>, scores: [f64; 5], cut: usize) {
        let names = || texts.iter().cloned().map(Bytes::from).chain([binary.clone().into()]);
        for collection in [
            Collection::list(names()),
            Collection::set(names()),
            Collection::map(names().zip(names())),
            Collection::sorted_set(names().zip(scores.map(score))),
        ] {
            let json = collection.to_json();
            prop_assert_eq!(json.get(..cut % json.len()).and_then(Collection::from_json), None);
            prop_assert_eq!(Collection::from_json(&json), Some(collection));
        }
    }
}
