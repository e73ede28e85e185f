//! Reads the time of a key's latest change from the context of a read.
//!
//! A change of the expiry time alone leaves the times of the versions as they were, and shows only here.
//! [`anser_model::token`] defines the layout, but opens a token only with the cluster's MAC key.

use anser_model::{ByteReader, Hlc};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

const VERSION_WITH_CLOCKS: u8 = 2;
const VERSION_READ_ONLY: u8 = 4;
/// A node ID and an instance ID.
const AUTHOR_BYTES: usize = 16 + 8;

/// The greatest timestamp of the key; `None` if the context has none, or an unknown layout.
pub(super) fn newest(context: &str) -> Option<Hlc> {
    let bytes = URL_SAFE_NO_PAD.decode(context).ok()?;
    let mut reader = ByteReader::new(&bytes);
    match reader.byte()? {
        VERSION_WITH_CLOCKS => skip_versions(&mut reader)?,
        VERSION_READ_ONLY => {}
        _ => return None,
    }
    reader.u64().map(Hlc)
}

/// Skips the authors with their counters, and the hashes of the request IDs.
fn skip_versions(reader: &mut ByteReader<'_>) -> Option<()> {
    for _ in 0..reader.length()? {
        reader.take(AUTHOR_BYTES)?;
        reader.varint()?;
    }
    for _ in 0..reader.length()? {
        reader.u64()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::state::ExecutingReplica;
    use anser_model::types::operation::{Command, Expiry, Presence, SetCommand, StringCommand};
    use anser_model::{DotAuthor, InstanceId, Key, KeyState, KeyspaceId, NodeId, Token};

    /// Runs a command, and returns the context of a later read.
    fn run(state: &mut KeyState, now_ms: u64, command: Command) -> String {
        let executor = ExecutingReplica {
            writer: 1,
            author: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) },
            counter: now_ms,
            now_ms,
            clock: Hlc(0),
            floor: Hlc(0),
            default_ttl_ms: None,
            value_bytes_max: 1024,
        };
        assert!(state.update(&executor, [&[command][..]].into_iter()).is_changed());
        Token::of_read(state, now_ms + 500).seal(&[7; 32], KeyspaceId(1), &Key::new("k").unwrap())
    }

    #[test]
    fn context_shows_a_later_change_of_the_expiry_time() {
        let mut state = KeyState::default();
        let set = StringCommand::Set {
            value: "v".into(),
            expiry: Some(Expiry::AtMs(600_000)),
            presence: Presence::Any,
            returns_old: false,
        };
        let context = run(&mut state, 1000, Command::String(set));
        assert_eq!(newest(&context).map(Hlc::ms), Some(1000));
        let extend = StringCommand::GetAndExpire(Expiry::AtMs(3_600_000));
        let context = run(&mut state, 2000, Command::String(extend));
        assert_eq!(state.shown(2500)[0].written_at_ms, 1000);
        assert_eq!(newest(&context).map(Hlc::ms), Some(2000));
    }

    #[test]
    fn read_only_context_shows_the_latest_change() {
        let add = Command::Set(SetCommand::Add(vec!["member".into()]));
        let context = run(&mut KeyState::default(), 1000, add);
        assert!(Token::is_read_only(&context));
        assert_eq!(newest(&context).map(Hlc::ms), Some(1000));
    }

    #[test]
    fn unknown_or_truncated_context_has_no_time() {
        for bytes in [&[][..], &[1; 40], &[5; 40], &[VERSION_WITH_CLOCKS, 1, 0], &[VERSION_READ_ONLY, 0]] {
            assert_eq!(newest(&URL_SAFE_NO_PAD.encode(bytes)), None, "{bytes:?}");
        }
    }
}
