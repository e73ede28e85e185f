//! Withholds the error codes on which a client library would send a write a second time.
//!
//! Libraries resend whole pipelines, so it is not enough that the failed command had no effect:
//!
//! - go-redis resends a pipeline whose first reply is `LOADING`, `NOREPLICAS` or `TRYAGAIN`.
//! - redis-py takes `LOADING`, `NOAUTH` and `WRONGPASS` for a lost connection, wherever they appear, and
//!   resends the pipeline or transaction.

use anser_resp::Frame;

/// What a library could send again together with a failed command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Neighbours {
    /// Whether a later command has arrived.
    pub(crate) is_followed: bool,
    /// Whether a command may have written since the client last had all its replies.
    pub(crate) pipeline_has_written: bool,
    /// Whether any command of the connection may have written.
    pub(crate) connection_has_written: bool,
}

impl Neighbours {
    /// For a command within a transaction, whose error must never invite a retry.
    pub(crate) const TRANSACTION: Neighbours =
        Neighbours { is_followed: true, pipeline_has_written: true, connection_has_written: true };

    /// Replaces the code of an error if a retry could repeat a write.
    pub(crate) fn protect(self, frame: Frame) -> Frame {
        let Frame::Error(error) = &frame else { return frame };
        match self.replacement(error.code()) {
            Some(code) => Frame::Error(error.with_code(code)),
            None => frame,
        }
    }

    fn replacement(self, code: &[u8]) -> Option<&'static str> {
        match code {
            b"LOADING" | b"NOREPLICAS" | b"TRYAGAIN" if self.is_followed => Some("ERR"),
            // Not only within a pipeline, since one that arrives in parts looks like several.
            b"LOADING" if self.connection_has_written => Some("TRYAGAIN"),
            // Only within a pipeline, since libraries rely on these codes to log in with new credentials.
            b"NOAUTH" | b"WRONGPASS" if self.pipeline_has_written => Some("ERR"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Frame, Neighbours};

    #[test]
    fn code_is_withheld_only_if_a_retry_could_repeat_a_write() {
        let alone = Neighbours::default();
        let followed = Neighbours { is_followed: true, ..alone };
        let in_later_pipeline = Neighbours { connection_has_written: true, ..alone };
        let behind_a_write = Neighbours { pipeline_has_written: true, ..in_later_pipeline };
        let positions = [alone, followed, in_later_pipeline, behind_a_write, Neighbours::TRANSACTION];
        for codes in [
            ["LOADING", "ERR", "TRYAGAIN", "TRYAGAIN", "ERR"],
            ["TRYAGAIN", "ERR", "TRYAGAIN", "TRYAGAIN", "ERR"],
            ["NOREPLICAS", "ERR", "NOREPLICAS", "NOREPLICAS", "ERR"],
            ["NOAUTH", "NOAUTH", "NOAUTH", "ERR", "ERR"],
            ["WRONGPASS", "WRONGPASS", "WRONGPASS", "ERR", "ERR"],
            ["UNKNOWN"; 5],
        ] {
            for (neighbours, expected) in positions.into_iter().zip(codes) {
                let protected = neighbours.protect(Frame::error(format!("{} LOADING why", codes[0])));
                assert_eq!(protected, Frame::error(format!("{expected} LOADING why")), "{neighbours:?}");
            }
        }
        assert_eq!(followed.protect(Frame::bulk("LOADING why")), Frame::bulk("LOADING why"));
    }
}
