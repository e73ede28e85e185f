//! Fuzzes the decoders of the issuer's messages, its records of tokens and members, and join tokens. A valid
//! token survives a round trip, and is redacted.
#![no_main]

use anser_issuer::{Contacts, JoinToken, Reply, Request, TokenRecord, redact};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let _ = Request::decode(input);
    let _ = Reply::decode(input);
    let text = String::from_utf8_lossy(input);
    let _ = TokenRecord::decode(&text);
    let _ = Contacts::decode(&text);
    let _ = redact(&text);
    if let Ok(token) = text.parse::<JoinToken>() {
        assert_eq!(token.reveal().parse::<JoinToken>().unwrap().id(), token.id());
        assert!(redact(&token.reveal()).starts_with("***"));
    }
});
