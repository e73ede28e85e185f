//! Fuzzes the elements, the JSON and the commands of streams. An input is JSON, or a collection that commands
//! follow. No elements may cause a panic, and those that a write accepts must give a consistent stream.
#![no_main]

use anser_model::types::operation::{Collection, Command, Entry, Environment, Expiry, KeyCommand, Kind, Revision, StreamCommand, Value, execute};

const COMMANDS_MAX: usize = 32;
const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 9,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: 1 << 20,
    can_page: true,
};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Some(collection) = std::str::from_utf8(input).ok().and_then(Collection::from_json) {
        exercise(collection, &[]);
    }
    if let Ok((collection, commands)) = postcard::take_from_bytes(input) {
        exercise(collection, commands);
    }
});

fn exercise(collection: Collection, mut commands: &[u8]) {
    if collection.kind() != Kind::Stream {
        return;
    }
    let value = Value::Collection(collection);
    let mut checked = written(value.clone());
    let mut unchecked = Some(Entry { value, revision: Revision(1), expires_at_ms: None });
    for _ in 0..COMMANDS_MAX {
        let Ok((command, rest)) = postcard::take_from_bytes::<StreamCommand>(commands) else { break };
        commands = rest;
        let command = Command::from(command);
        execute(&command, &mut checked, &ENVIRONMENT);
        execute(&command, &mut unchecked, &ENVIRONMENT);
    }
    if let Some(Entry { value: Value::Collection(stream), .. }) = &checked {
        assert_eq!(Collection::from_json(&stream.to_json()).as_ref(), Some(stream));
        assert_eq!(written(Value::Collection(stream.clone())), checked);
    }
}

fn written(value: Value) -> Option<Entry> {
    let mut entry = None;
    execute(&Command::Key(KeyCommand::Write { value, expiry: Expiry::Never }), &mut entry, &ENVIRONMENT);
    entry
}
