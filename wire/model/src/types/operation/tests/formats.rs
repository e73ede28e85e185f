//! The encodings of commands, replies, scores and collections.

use super::*;
use std::fmt::Debug;

fn hex(value: &impl Serialize) -> String {
    postcard::to_allocvec(value).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// One line per variant whose index follows `prefix`, decoded from the first of several fillers that fits. A
/// reordered, inserted or retyped variant or field changes the lines.
fn variants<T: Debug + Serialize + for<'de> Deserialize<'de>>(prefix: &[u8], count: u8) -> String {
    let decode = |index| {
        let fillers = [[1; 32], [0; 32]];
        fillers.iter().find_map(|filler| postcard::from_bytes::<T>(&[prefix, &[index], filler].concat()).ok())
    };
    let line = |value: T| format!("{} {value:?}\n", hex(&value));
    (0..count).filter_map(decode).map(line).collect()
}

#[test]
fn commands_and_replies_have_their_golden_bytes() {
    const ALL: u8 = 64;
    let mut text = variants::<Command>(&[], 5);
    text.extend((5..11).map(|kind| variants::<Command>(&[kind], ALL)));
    text.extend(
        [
            variants::<Reply>,
            variants::<Rejection>,
            variants::<Kind>,
            variants::<Expiry>,
            variants::<Condition>,
        ]
        .map(|lines| lines(&[], ALL)),
    );
    text.extend(
        [
            variants::<Presence>,
            variants::<Comparison>,
            variants::<End>,
            variants::<MemberRange>,
            variants::<Bound<u8>>,
        ]
        .map(|lines| lines(&[], ALL)),
    );
    text += &variants::<Command>(&[11], ALL);
    text += &variants::<FieldAction>(&[], ALL);
    text += &variants::<Overflow>(&[], ALL);
    text += &variants::<Command>(&[14], ALL);
    text.extend(
        [
            variants::<GroupCommand>,
            variants::<NewStreamId>,
            variants::<TrimThreshold>,
            variants::<DeliveryTime>,
            variants::<StreamReply>,
            variants::<StreamRejection>,
        ]
        .map(|lines| lines(&[], ALL)),
    );
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/types/operation/tests/golden.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

#[test]
fn invalid_collections_and_scores_are_not_decoded() {
    type Elements<'a> = &'a [(&'a [u8], &'a [u8])];
    let decode = |kind: Kind, elements: Elements<'_>| {
        postcard::from_bytes::<Collection>(&postcard::to_allocvec(&(kind, elements)).unwrap()).ok()
    };
    let set = Collection::set(words("b a"));
    assert_eq!(hex(&set), "0202016100016200");
    assert_eq!(decode(Kind::Set, &[(b"a", b""), (b"b", b"")]), Some(set));
    let invalid: [(Kind, Elements<'_>); _] = [
        (Kind::Set, &[(b"b", b""), (b"a", b"")]),
        (Kind::Map, &[(b"a", b"1"), (b"a", b"2")]),
        (Kind::Set, &[(b"a", b"content")]),
        (Kind::SortedSet, &[(b"a", b"short")]),
        (Kind::SortedSet, &[(b"a", &f64::NAN.to_be_bytes())]),
        (Kind::String, &[]),
    ];
    for (kind, elements) in invalid {
        assert_eq!(decode(kind, elements), None, "{kind:?} {elements:?}");
    }
    assert!(postcard::from_bytes::<Score>(&f64::NAN.to_le_bytes()).is_err());
}

#[test]
fn scores_are_printed_as_in_redis() {
    let texts = "0 -0 inf -inf 1.5 0.000001 1e-7 1.5e-6 0.001234567 1.234567e-4 1234.1234567 1.23451234567e+4
        1000000000000000000 5e+18 12345678901234567000 1.2345678901234566e+25 -1e+300 5e-324";
    for text in texts.split_whitespace() {
        assert_eq!(score(text.parse().unwrap()).to_string(), text);
    }
}

#[test]
fn collections_are_rendered_as_json() {
    let binary = Bytes::from_static(b"\xff");
    for (collection, json) in [
        (
            Collection::set([binary.clone(), "\"\\\n\x01é".into()]),
            r#"{"type":"set","items":["\"\\\n\u0001é",{"base64":"/w=="}]}"#,
        ),
        (Collection::map([("f".into(), binary)]), r#"{"type":"map","items":[["f",{"base64":"/w=="}]]}"#),
        (
            Collection::sorted_set(words("a b").into_iter().zip([f64::INFINITY, 1e300].map(score))),
            r#"{"type":"sorted_set","items":[["b",1e+300],["a","inf"]]}"#,
        ),
    ] {
        assert_eq!((collection.to_json().as_str(), Collection::from_json(json)), (json, Some(collection)));
    }
    let spaced = r#" { "items" : [ "\ud83d\ude00\t\/" ] , "type" : "list" } "#;
    assert_eq!(Collection::from_json(spaced), Some(Collection::list(["😀\t/".into()])));
    for items in
        [r#"["a",]"#, r#"[1]"#, r#"["\ud83d"]"#, r#"[{"hex":""}]"#, r#"[],"more":1"#, &"[".repeat(100_000)]
    {
        assert_eq!(Collection::from_json(&format!(r#"{{"type":"set","items":{items}}}"#)), None);
    }
}
