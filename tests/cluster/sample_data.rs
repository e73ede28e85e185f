//! Realistic test data: a table of several thousand JSON objects, modelled on ISO code lists, and files from
//! this repository.

use std::fs;
use std::path::Path;

/// Rows of the table.
const ROWS: usize = 4000;
/// Names in several scripts, some with JSON escapes.
const NAMES: [&str; 8] = [
    "Aruba",
    "Åland",
    "Curaçao",
    "Côte d\\u0027Ivoire",
    "Ελλάδα",
    "日本",
    "a \\\"quoted\\\" name",
    "tab\\tand 😀",
];

/// Keys and values.
pub type SampleRows = Vec<(String, Vec<u8>)>;

/// Writes the table as a JSON document, and returns each row's key and exact text.
pub fn write_table(path: &Path) -> SampleRows {
    let rows: Vec<(String, String)> = (0..ROWS)
        .map(|i| {
            let code = format!("x-{i:05}");
            let name = NAMES[i % NAMES.len()];
            // Irregular spacing checks that the text is stored unchanged.
            let gap = " ".repeat(i % 3);
            let object = format!("{{\"code\":{gap}\"{code}\", \"name\": \"{name}\",{gap}\"number\":{i}.50}}");
            (code, object)
        })
        .collect();
    let objects: Vec<&str> = rows.iter().map(|(_, object)| object.as_str()).collect();
    fs::write(path, format!("{{\n  \"x-table\": [\n    {}\n  ]\n}}\n", objects.join(",\n    ")))
        .expect("a file");
    rows.into_iter().map(|(code, object)| (code, object.into_bytes())).collect()
}

/// Files of this project, by their paths.
pub fn files() -> SampleRows {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let names =
        ["Cargo.lock", "Cargo.toml", "LICENSE-APACHE", "LICENSE-MIT", "tests/tidy.rs", "rustfmt.toml"];
    let read =
        |name: &str| (format!("files/{name}"), fs::read(root.join(name)).expect("a file of the project"));
    let rows: SampleRows = names.into_iter().map(read).collect();
    assert!(
        rows.iter().any(|(_, content)| content.len() > 64 * 1024),
        "one is longer than a commit log record"
    );
    rows
}
