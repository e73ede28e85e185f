//! `cjson` reads its own output, whatever its bytes and up to the memory limit, and survives any input.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// Fragments whose combinations reach every state of the decoder.
const FRAGMENTS: [&str; 24] = [
    "{", "}", "[", "]", ":", ",", "\"", "\"a\"", "\\", "\\u", "d83d", "dc00", "0", "19", "-", "+", ".", "e",
    "0x", "inf", "null", " ", "\0", "é",
];

pub(super) fn run(client: &Client, source: &str, argument: Vec<u8>) -> Frame {
    let invocation =
        Invocation { arguments: vec![argument.into()], ..client.invocation(source, &[]).unwrap() };
    block_on(client.scripts.run(invocation)).unwrap().reply
}

#[test]
fn any_bytes_survive_as_a_key_and_as_a_value() {
    let client = Client::new(patient());
    let source = "return cjson.decode(cjson.encode({[ARGV[1]] = ARGV[1]}))[ARGV[1]]";
    proptest!(|(bytes in vec(any::<u8>(), 0..64))| {
        prop_assert_eq!(run(&client, source, bytes.clone()), Frame::bulk(bytes));
    });
}

#[test]
fn any_text_is_refused_or_has_a_value_that_survives() {
    let client = Client::new(patient());
    let source = "cjson.encode_invalid_numbers(true)
        local is_valid, value = pcall(cjson.decode, ARGV[1])
        if not is_valid then return value:find('^Expected') or value:find('UTF%-16') and 1 end
        local text = cjson.encode(value)
        return #cjson.encode(cjson.decode(text)) == #text";
    let fragments = vec(select(FRAGMENTS.to_vec()), 0..12).prop_map(|parts| parts.concat().into_bytes());
    proptest!(|(text in prop_oneof![4 => fragments, 1 => vec(any::<u8>(), 0..32)])| {
        prop_assert_eq!(run(&client, source, text), Frame::Integer(1));
    });
}

#[test]
fn numbers_are_written_as_c_writes_them() {
    let client = Client::new(patient());
    let source = "local number = tonumber(ARGV[1])
        for digits = 1, 14 do
            cjson.encode_number_precision(digits)
            local expected = string.format('%.' .. digits .. 'g', number)
            if cjson.encode(number) ~= expected then return {expected, cjson.encode(number)} end
        end";
    let any_finite = any::<f64>().prop_filter("finite", |number| number.is_finite());
    let with_ties =
        (-4000..4000, -12..16).prop_map(|(eighths, power)| f64::from(eighths) / 8.0 * 10_f64.powi(power));
    proptest!(|(number in prop_oneof![any_finite, with_ties])| {
        prop_assert_eq!(run(&client, source, format!("{number:e}").into_bytes()), Frame::Null);
    });
}

#[test]
fn stored_document_of_several_mebibytes_is_updated() {
    let mut client = Client::new(patient());
    client.environment.value_bytes_max = 16 << 20;
    let update = "local text = redis.call('get', KEYS[1])
        local record = text and cjson.decode(text) or {body = ('line\\255\\n'):rep(6e5), uses = 0}
        record.uses = record.uses + 1
        redis.call('set', KEYS[1], cjson.encode(record))
        return {record.uses, #record.body}";
    assert_eq!(client.eval(update, &[]), "*2 :1 :3600000");
    assert_eq!(client.eval(update, &[]), "*2 :2 :3600000");
}

#[test]
fn decoded_value_may_fill_most_of_the_memory() {
    let client = Client::new(ScriptLimits { memory_bytes_max: 4 << 20, ..patient() });
    // About 2.7 MiB as Lua tables.
    let records: Vec<_> = (0..12_000).map(|id| format!(r#"{{"id":{id},"name":"user {id}"}}"#)).collect();
    let text = format!("[{}]", records.join(","));
    let source =
        "local records = cjson.decode(ARGV[1]) return {#records, #cjson.encode(records) == #ARGV[1]}";
    assert_eq!(super::text(&run(&client, source, text.into_bytes()), Protocol::Resp2), "*2 :12000 :1");
}
