//! Fuzzes the CSV reader of `anser load`: any input yields rows or errors, and every value is a JSON object.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((options, text)) = input.split_first() else { return };
    let key_field = (options & 1 != 0).then_some("id");
    let separator = (options & 2 != 0).then_some(';');
    for value in anser_cli::read_csv_values(text, key_field, separator, options & 4 != 0) {
        assert!(serde_json::from_slice::<serde_json::Value>(&value).unwrap().is_object());
    }
});
