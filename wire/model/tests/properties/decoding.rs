//! Properties of the decoders: arbitrary input gives a value or an error, and encoded values round-trip.

use crate::histories::{History, ops};
use crate::states::rule;
use anser_model::context::Context;
use anser_model::ring::Record;
use anser_model::token::BadToken;
use anser_model::{Key, KeyState, KeyspaceId, Token};
use proptest::prelude::*;

const SECRET: [u8; 32] = [9; 32];

fn open(text: &str, keyspace: u32, key: &Key) -> Result<Token, BadToken> {
    Token::open(text, &[[1; 32], SECRET], KeyspaceId(keyspace), key)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_decode_canonically_or_fail(first in 0..3_u8, rest in prop::collection::vec(any::<u8>(), 0..200)) {
        let bytes = [&[first][..], &rest].concat();
        let _ = Record::decode(&bytes);
        if let Ok(state) = KeyState::decode(&bytes) {
            prop_assert_eq!(state.encode().to_vec(), bytes, "the encoding is not canonical");
            let mut merged = state.clone();
            prop_assert!(!merged.merge(&state).changed);
        }
    }

    #[test]
    fn arbitrary_text_is_not_a_valid_token(text in "[A-Za-z0-9_=-]{0,100}", key in "[a-z]{1,9}") {
        prop_assert!(open(&text, 1, &Key::new(key).unwrap()).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn altered_state_is_rejected_or_decodes_to_a_different_state(
        rule in rule(), ops in ops(1..40), at in any::<prop::sample::Index>(), flip in 1..=255_u8,
    ) {
        let history = History::run(rule, &ops);
        let Some(last) = history.snapshots.last() else { return Ok(()) };
        let mut bytes = last.state.encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        if let Ok(other) = KeyState::decode(&bytes) {
            prop_assert_ne!(&other, &last.state);
            prop_assert_eq!(other.encode().to_vec(), bytes);
        }
    }

    #[test]
    fn a_token_opens_for_its_key_only(
        rule in rule(), ops in ops(1..40), keyspace in any::<u32>(), key in prop::collection::vec(any::<u8>(), 1..99),
        at in any::<prop::sample::Index>(), flip in 1..=255_u8,
    ) {
        let history = History::run(rule, &ops);
        let Some(last) = history.snapshots.last() else { return Ok(()) };
        let token = Token::of(&last.state);
        let key = Key::new(key).unwrap();
        let text = token.seal(&SECRET, KeyspaceId(keyspace), &key);
        prop_assert_eq!(open(&text, keyspace, &key), Ok(token));
        prop_assert_eq!(open(&text, keyspace.wrapping_add(1), &key), Err(BadToken::Forged));
        let mut other = key.as_bytes().to_vec();
        let at = at.index(other.len());
        other[at] ^= flip;
        prop_assert_eq!(open(&text, keyspace, &Key::new(other).unwrap()), Err(BadToken::Forged));
    }

    #[test]
    fn context_merge_is_a_join(entries in prop::collection::vec((0..6_u8, 1..9_u64), 0..20), split in 0..20_usize) {
        use anser_model::{DotAuthor, Dot, InstanceId, NodeId};
        let dot = |(node, counter): &(u8, u64)| {
            Dot { actor: DotAuthor { node: NodeId([*node; 16]), life: InstanceId(1) }, counter: *counter }
        };
        let of = |entries: &[(u8, u64)]| {
            let mut context = Context::default();
            entries.iter().for_each(|entry| context.insert(&dot(entry)));
            context
        };
        let (a, b) = entries.split_at(split.min(entries.len()));
        let mut ab = of(a);
        let mut ba = of(b);
        ab.merge(&of(b));
        ba.merge(&of(a));
        prop_assert_eq!(&ab, &ba);
        prop_assert_eq!(&ab, &of(&entries));
        prop_assert!(ab.covers(&of(a)) && entries.iter().all(|entry| ab.contains(&dot(entry))));
        prop_assert_eq!(Context::try_from(ab.entries().to_vec()), Ok(ab));
    }
}
