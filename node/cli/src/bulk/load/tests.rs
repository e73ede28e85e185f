//! Tests of format detection and parsing, on input as people and programs write it.

use super::input::LoadInput;
use super::record::{InputPosition, InputRecord};
use super::source::{InputFormat, ParseOptions, read};
use crate::failure::Failure;
use encoding_rs::Encoding;
use flate2::{Compression, write::GzEncoder};
use indicatif::ProgressBar;
use std::io::{Cursor, Write};

/// Each row's number with `KEY=VALUE` or its error, and the result of reading.
type ParsedRows = (Vec<(u64, Result<String, String>)>, Result<(), Failure>);

fn rows_of(bytes: &[u8], options: &ParseOptions, encoding: Option<&'static Encoding>) -> ParsedRows {
    let mut all = Vec::new();
    let mut sink = |InputRecord { position, row }: InputRecord| {
        let row = row.map(|row| format!("{}={}", row.key, String::from_utf8_lossy(row.content.values()[0])));
        all.push((position.number(), row));
        true
    };
    let input = LoadInput::Stream(Box::new(Cursor::new(bytes.to_vec())));
    let text = input.text(encoding, &ProgressBar::hidden());
    let result = text.and_then(|mut text| read(&mut *text, options, &mut Vec::new(), &mut sink));
    (all, result)
}

fn options(format: Option<InputFormat>, key_field: Option<&str>) -> ParseOptions {
    ParseOptions { format, key_field: key_field.map(str::to_owned), ..ParseOptions::default() }
}

/// The rows of an input that can be read to its end.
fn rows(text: &str, format: InputFormat, key_field: Option<&str>) -> Vec<(u64, Result<String, String>)> {
    let (rows, result) = rows_of(text.as_bytes(), &options(Some(format), key_field), None);
    result.unwrap();
    rows
}

fn fine(number: u64, row: &str) -> (u64, Result<String, String>) {
    (number, Ok(row.to_owned()))
}

/// The rows that every variant of the test table must produce.
const TABLE: [(u64, &str); 2] =
    [(2, r#"a1={"id":"a1","name":"Ada"}"#), (3, r#"a2={"id":"a2","name":"Zoë; x"}"#)];

fn is_table(bytes: &[u8], options: &ParseOptions, encoding: Option<&'static Encoding>) {
    let (rows, result) = rows_of(bytes, options, encoding);
    let text = String::from_utf8_lossy(bytes);
    result.unwrap_or_else(|failure| panic!("{text:?}: {failure}"));
    assert_eq!(rows, TABLE.map(|(line, row)| fine(line, row)), "{text:?}");
}

/// The error that stops reading, or that of the only invalid row.
fn refusal(text: &str, options: &ParseOptions) -> String {
    let (rows, result) = rows_of(text.as_bytes(), options, None);
    let mut bad = rows.into_iter().filter_map(|(line, row)| Some(format!("line {line}: {}", row.err()?)));
    let expected = result.err().map(|failure| failure.line).or_else(|| bad.next());
    assert_eq!(bad.next(), None, "{text:?}");
    expected.unwrap_or_else(|| panic!("{text:?} was read"))
}

#[test]
fn csv_dialects_give_the_same_rows() {
    let csv = options(Some(InputFormat::Csv), None);
    for text in [
        "id,name\na1,Ada\na2,Zoë; x\n",
        "id,name\r\na1,Ada\r\na2,Zoë; x",
        "id,name\ra1,Ada\ra2,Zoë; x\r",
        "\u{feff}id,name\na1,Ada\na2,Zoë; x\n\n \n",
        "id;name\na1;Ada\na2;\"Zoë; x\"\n",
        "id\tname\na1\tAda\na2\tZoë; x\n",
        "\"id\",\"name\"\n\"a1\",\"Ada\"\n\"a2\",\"Zoë; x\"\n",
        "id, name\na1, Ada\na2, \"Zoë; x\"\n",
        " id ,name \n a1 ,Ada \na2 , Zoë; x \n",
        "id,name,,\na1,Ada,,\na2,Zoë; x,,\n,,,\n",
        "id,name\na1,Ada,\na2,Zoë; x,,\n",
    ] {
        is_table(text.as_bytes(), &csv, None);
    }
    let tabs = "id\tname\na1\tAda\na2\tZoë; x\n";
    is_table(tabs.as_bytes(), &options(Some(InputFormat::Tsv), None), None);
    is_table(tabs.as_bytes(), &options(None, None), None);
}

#[test]
fn encoding_and_compression_are_detected_from_the_content() {
    let text = "id,name\na1,Ada\na2,Zoë; x\n";
    let any = options(None, None);
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let marked = [&[0xff, 0xfe][..], &wide].concat();
    is_table(&marked, &any, None);
    is_table(&wide, &any, None);
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    is_table(&big, &any, None);
    let latin: Vec<u8> = text.chars().map(|char| char as u8).collect();
    is_table(&latin, &any, Encoding::for_label(b"windows-1252"));
    let (rows, _) = rows_of(&latin, &any, None);
    assert!(
        rows[0].1.is_ok() && rows[1].1.as_ref().is_err_and(|reason| reason.contains("--encoding")),
        "{rows:?}"
    );

    let gzip = |bytes: &[u8]| {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        gzip.write_all(bytes).unwrap();
        gzip.finish().unwrap()
    };
    is_table(&gzip(&marked), &any, None);
    is_table(&[gzip(&text.as_bytes()[..12]), gzip(&text.as_bytes()[12..])].concat(), &any, None);
    let frame =
        |text: &[u8]| ruzstd::encoding::compress_to_vec(text, ruzstd::encoding::CompressionLevel::Fastest);
    let skipped = [0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 9, 9];
    let frames = [&skipped[..], &frame(&text.as_bytes()[..12]), &frame(&text.as_bytes()[12..])].concat();
    is_table(&frames, &any, None);
    for cut in [&gzip(text.as_bytes())[..20], &frames[..frames.len() - 6]] {
        let (_, result) = rows_of(cut, &any, None);
        assert!(result.unwrap_err().line.contains("cannot read the input"));
    }
}

#[test]
fn binary_formats_are_refused_by_name() {
    for (bytes, expected) in [
        (&b"PK\x03\x04\x14\x00\x06\x00"[..], "save the sheet as CSV"),
        (b"BZh91AY&SY", "bzcat"),
        (b"SQLite format 3\0", "SQLite"),
        (b"\x7fELF\x02\x01\x01\x00\x00\x00", "not a text file"),
    ] {
        let (rows, result) = rows_of(bytes, &options(Some(InputFormat::Csv), None), None);
        assert_eq!(rows, []);
        assert!(result.unwrap_err().line.contains(expected), "{expected}");
    }
}

#[test]
fn ambiguous_tables_are_refused_with_the_line_number() {
    let csv = options(Some(InputFormat::Csv), None);
    for (text, expected) in [
        ("id,name,name\n1,2,3\n", "columns 2 and 3 are both named \"name\""),
        ("id,name\na1,Ada,x\n", "line 2: the row has 3 fields"),
        ("id,name\n\n\na1\n", "line 4: the row has 1 fields"),
        ("id;price, EUR\na1;1,5\n", "choose one with --separator"),
        ("id,name,\na1,Ada,x\n", "column 3 has no name"),
        ("id,name\n ,Ada\n", "the key is empty"),
        ("Report\nid;name\n", "line 1: the header has one column"),
        ("Report\n1,Ada\n2,Bob\n", "if it is a title"),
        ("name\nSmith, John\nDoe, Jane\n", "if it is a title"),
        ("# export\n#id,name\na1,Ada\na2,Bob\n", "if it is a title"),
        ("id\na1\na2;x\n", "line 3: the row may have several fields"),
        ("1,Ada\n2,Bob\n", "add a header above it"),
        ("<!DOCTYPE html>\n<html>\n", "not a header row"),
        ("{\"key\":1}\n", "--format json"),
        ("id,name\na1,\"the 12\" model\na2,x\n", "line 2: text follows a closing quote"),
        ("id,name\na1,x\na2,\"open\na3,y\n", "line 3: unclosed quote"),
        ("id,name\na1,\"open\na2,\"x\"\n", "line 2: unclosed quote"),
    ] {
        let refusal = refusal(text, &csv);
        assert!(refusal.contains(expected), "{text:?}: {refusal}");
    }
    let named = |name| refusal("Id,name\n1,x\n", &options(Some(InputFormat::Csv), Some(name)));
    assert!(refusal("Id,ID\n1,2\n", &options(None, Some("id"))).contains("matches both"));
    assert!(named("x").contains("the columns are Id, name"));
    assert!(refusal("words\nand more\n", &options(None, None)).contains("--format"));
}

#[test]
fn explicit_options_resolve_ambiguity() {
    let semicolons = ParseOptions { separator: Some(';'), ..options(None, None) };
    let (rows, result) = rows_of(b"id;price, EUR\na1;1,5\n", &semicolons, None);
    assert_eq!((rows, result), (vec![fine(2, r#"a1={"id":"a1","price, EUR":"1,5"}"#)], Ok(())));
    let plain = ParseOptions { plain_quotes: true, ..options(Some(InputFormat::Tsv), None) };
    let (rows, result) = rows_of(b"id\tname\na1\t\"the 12\na2\tx\n", &plain, None);
    assert_eq!((&rows[0], rows.len(), result), (&fine(2, r#"a1={"id":"a1","name":"\"the 12"}"#), 2, Ok(())));
}

#[test]
fn rows_of_a_table_keep_their_line_and_text() {
    let text = "id,name\n1,Ada\n2\n\n3,\"two\r\nlines\"\nid,name\n4, x \n";
    let all = rows(text, InputFormat::Csv, Some("id"));
    assert_eq!(all[0], fine(2, r#"1={"id":"1","name":"Ada"}"#));
    assert_eq!((all[1].0, all[1].1.is_err()), (3, true));
    assert_eq!(all[2], fine(5, r#"3={"id":"3","name":"two\r\nlines"}"#));
    assert_eq!(all[3..], [fine(8, r#"4={"id":"4","name":" x "}"#)], "a repeated header is skipped");
    assert_eq!(
        rows(",name\n0,Ada\n", InputFormat::Csv, None),
        [fine(2, r#"0={"":"0","name":"Ada"}"#)],
        "an index"
    );
    assert_eq!(rows("sep=|\na|b\n1|2\n", InputFormat::Csv, None), [fine(3, r#"1={"a":"1","b":"2"}"#)]);
}

#[test]
fn json_lines_with_blank_and_bad_lines_between() {
    let text = "{\"key\":\"a\",\"value\":\"1\"}\n\nnonsense\n{\"key\":\"b\",\"value\":2}";
    for text in [text.to_owned(), text.replace('\n', "\r"), format!("\u{feff}{text}")] {
        let all = rows(&text, InputFormat::Json, None);
        assert_eq!(all[0], fine(1, "a=1"));
        assert_eq!((all[1].0, all[1].1.is_err()), (3, true));
        assert_eq!(all[2], fine(4, "b=2"));
    }
}

#[test]
fn invalid_first_line_does_not_hide_later_rows() {
    for first in ["{\"key\":", "nonsense, and more"] {
        let text = format!("{first}\n{{\"key\":\"b\",\"value\":2}}\n");
        let (all, result) = rows_of(text.as_bytes(), &options(None, None), None);
        assert!(all[0].1.is_err() && result.is_ok(), "{all:?}");
        assert_eq!(all[1], fine(2, "b=2"));
    }
}

#[test]
fn document_is_an_array_or_contains_one() {
    let expected = [fine(1, "AW={\"a\":\"AW\"}"), fine(2, "AF={\"a\":\"AF\", \"n\":1}")];
    for text in [
        "[{\"a\":\"AW\"},{\"a\":\"AF\", \"n\":1}]",
        "{\"3166-1\":[{\"a\":\"AW\"},{\"a\":\"AF\", \"n\":1}]}",
        "{\n  \"3166-1\": [\n    {\"a\":\"AW\"},\n    {\"a\":\"AF\", \"n\":1}\n  ]\n}\n",
        "\u{feff}[\r\n{\"a\":\"AW\"},\r\n{\"a\":\"AF\", \"n\":1}\r\n]\r\n",
    ] {
        assert_eq!(rows(text, InputFormat::Json, Some("a")), expected, "{text}");
    }
    let pretty = "{\n \"a\": \"x\"\n}\n{\n \"a\": \"y\"\n}\n";
    let objects = [fine(1, "x={\n \"a\": \"x\"\n}"), fine(2, "y={\n \"a\": \"y\"\n}")];
    assert_eq!(rows(pretty, InputFormat::Json, Some("a")), objects, "as jq prints them");
}

#[test]
fn truncated_document_is_reported_after_its_complete_rows() {
    let json = options(Some(InputFormat::Json), Some("a"));
    let (rows, result) = rows_of(b"[\n{\"a\":1},\n{\"a\":2},\n{\"a", &json, None);
    assert_eq!(rows, [fine(1, "1={\"a\":1}"), fine(2, "2={\"a\":2}")]);
    let line = result.unwrap_err().line;
    assert!(line.contains("is truncated") && line.contains("line 4"), "{line}");
    assert!(refusal("// rows\n{\n \"a\": 1\n}\n", &json).contains("not JSON"));
    assert!(refusal("{\"rows\": [\n {\"a\":1},\n {\"a\"", &json).contains("is truncated"));
}

#[test]
fn empty_input_has_no_records() {
    for format in [Some(InputFormat::Json), Some(InputFormat::Csv), None] {
        for text in ["", "\n \n", "\u{feff}", "[]"] {
            let is_table = format == Some(InputFormat::Csv);
            if !(is_table && text == "[]") {
                assert_eq!(
                    rows_of(text.as_bytes(), &options(format, None), None),
                    (vec![], Ok(())),
                    "{text:?}"
                );
            }
        }
    }
    assert_eq!(rows("id,name\n", InputFormat::Csv, None), []);
    assert_eq!(InputPosition::Line(3).to_string(), "line 3");
}

/// The keys and the notes of an input without invalid rows.
fn keys_and_notes(text: &str, key_field: Option<&str>) -> (String, String) {
    let mut keys = Vec::new();
    let mut notes = Vec::new();
    let mut sink = |record: InputRecord| {
        keys.push(record.row.unwrap_or_else(|reason| panic!("{text:?}: {reason}")).key.to_string());
        true
    };
    let read = read(&mut text.as_bytes(), &options(None, key_field), &mut notes, &mut sink);
    read.unwrap_or_else(|failure| panic!("{text:?}: {failure}"));
    (keys.join(" "), notes.join("; "))
}

#[test]
fn titles_and_comments_above_the_header_are_skipped_and_reported() {
    for (text, skipped) in [
        ("Report\nid,name\na1,Ada\na2,Bob\n", "line 1 above the header: \"Report\""),
        ("Report,,\n,,\nid,name,\na1,Ada,\na2,Bob,\n", "lines 1 to 2"),
        ("# exported today, by hand\n// second\n\nid;name\na1;Ada\na2;Bob\n", "lines 1 to 2"),
        ("sep=;\nReport, final\nid;name\na1;Ada\na2;Bob\n", "line 2"),
        ("\"Report\n\nid, name\na1, Ada\na2, Bob\n", "line 1"),
    ] {
        for key_field in [None, Some("id")] {
            let (keys, notes) = keys_and_notes(text, key_field);
            assert_eq!(keys, "a1 a2", "{text:?}");
            assert!(notes.starts_with(&format!("skipped {skipped}")), "{text:?}: {notes}");
        }
    }
}

#[test]
fn key_field_identifies_the_header_below_lines_with_separators() {
    for above in ["Sales, first quarter\n", "# one, two, three\n", "From:,May,June\n\n"] {
        let (keys, notes) = keys_and_notes(&format!("{above}name,ID,age\nAda,a1,36\n"), Some("id"));
        assert_eq!(keys, "a1");
        assert!(notes.contains("skipped line 1") && notes.contains("matched the column \"ID\""), "{notes}");
    }
}

#[test]
fn possible_headers_and_rows_are_never_skipped() {
    for (text, key_field, keys) in [
        ("#id,name\na1,Ada\na2,Bob\n", None, "a1 a2"),
        ("#id,name,note\na1,Ada,\na2,Bob,\n", None, "a1 a2"),
        ("#id,name\na1,name\na2,Bob\n", Some("name"), "name Bob"),
        ("#,name\na1,Ada\n#2,Bob\n", None, "a1 #2"),
        ("ID,id\na1,b1\n", Some("id"), "b1"),
    ] {
        assert_eq!(keys_and_notes(text, key_field), (keys.to_owned(), String::new()), "{text:?}");
    }
    assert!(refusal("key,name\nid,Ada\na2,Bob\n", &options(None, Some("id"))).contains("no column"));
}
