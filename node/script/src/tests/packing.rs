//! `cmsgpack` and `struct` survive any input, and stay within the limits of a run.
//!
//! I-273: `cmsgpack` and `struct` produce the bytes of Redis on x86-64. No input takes them beyond a run's
//! limits on memory, instructions or nesting. Also checked by `transcript.rs`.

use super::json::run;
use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

#[test]
fn any_bytes_are_unpacked_or_refused() {
    let client = Client::new(patient());
    let formats = vec(select(b"bBhHiIlLTfdxccs<>! 0039".to_vec()), 0..6);
    proptest!(|(options in formats, data in vec(any::<u8>(), 0..48))| {
        for input in [data.clone(), [options, vec![0], data].concat()] {
            prop_assert_eq!(run(&client, include_str!("unpack_any.lua"), input), Frame::Integer(1));
        }
    });
}

#[test]
fn pcall_passes_on_many_results() {
    let mut client = Client::new(patient());
    for call in ["pcall(unpack, {}, 1, 6000)", "xpcall(function() return unpack({}, 1, 6000) end, tostring)"]
    {
        let reply = client.eval(&format!("return select('#', {call})"), &[]);
        assert_eq!(reply, client.eval("return 6001", &[]), "{call}");
    }
}

#[test]
fn packing_stops_at_the_limits_even_inside_pcall() {
    let mut client =
        Client::new(ScriptLimits { instructions_max: 20_000, memory_bytes_max: 2 << 20, ..patient() });
    for (body, error) in [
        ("local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)", "20000 instructions"),
        (r"cmsgpack.unpack('\220\255\255' .. big)", "20000 instructions"),
        ("struct.size(big)", "20000 instructions"),
        ("cmsgpack.pack(many)", "2 MiB"),
        // The invalid option shows whether the limit is checked only at the end.
        ("struct.pack(('s'):rep(100) .. '?', unpack(many))", "2 MiB"),
        (r"cmsgpack.unpack(('\145'):rep(1001) .. '\1')", "1000 levels of MessagePack"),
        ("cmsgpack.unpack(big)", "7000 unpacked values"),
        (r"cmsgpack.unpack(('\160'):rep(6999) .. ('\129\160'):rep(999))", "7000 unpacked values"),
        ("struct.unpack(('c'):rep(7001), big)", "7000 unpacked values"),
    ] {
        let setup = "local big, many = ('x'):rep(4e4), {} for i = 1, 100 do many[i] = big end";
        let reply = client.eval(&format!("{setup} pcall(function() {body} end)"), &[]);
        assert!(reply.starts_with("stopped") && reply.contains(error), "{body}: {reply}");
    }
}
