//! Checks the manual's tables of commands against the command table. `UPDATE=1` rewrites them.

use super::commands::introspection::display_name;
use super::spec::{CommandClass, Spec};
use super::{GROUPS, REFUSALS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../node/docs/reference/redis-commands.md");

fn code(name: &str) -> String {
    format!("`{}`", display_name(name))
}

fn supported() -> String {
    let mut table = "| group | merged | conditional | transactional |\n|---|---|---|---|\n".to_owned();
    for group in GROUPS {
        let merged = |spec: &Spec| {
            matches!(spec.class, CommandClass::Merged | CommandClass::ConditionalIf(_))
                .then(|| code(spec.name))
        };
        let conditional = |spec: &Spec| match spec.class {
            CommandClass::Merged | CommandClass::Transactional => None,
            CommandClass::Conditional => Some(code(spec.name)),
            CommandClass::ConditionalIf(case) => Some(format!("{} ({case})", code(spec.name))),
        };
        let merged: Vec<_> = group.specs.iter().filter_map(merged).collect();
        let conditional: Vec<_> = group.specs.iter().filter_map(conditional).collect();
        let transactional = group.specs.iter().filter(|spec| spec.class == CommandClass::Transactional);
        let transactional: Vec<_> = transactional.map(|spec| code(spec.name)).collect();
        let cells = [merged, conditional, transactional].map(|names| names.join(", "));
        table += &format!("| {} | {} |\n", group.name, cells.join(" | "));
    }
    table
}

fn refused() -> String {
    let mut table = "| commands | reason | remedy |\n|---|---|---|\n".to_owned();
    for refusal in REFUSALS {
        let names: Vec<_> = refusal.names().map(code).collect();
        table += &format!("| {} | {} | {} |\n", names.join(", "), refusal.reason, refusal.remedy);
    }
    table
}

/// Replaces the table that has the same header.
fn replace(page: &str, table: &str) -> String {
    let (before, old) = page.split_at(page.find(table.lines().next().unwrap()).expect("the table's header"));
    let after: String = old.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
    format!("{before}{table}{after}")
}

#[test]
fn manual_lists_every_command() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let expected = replace(&replace(&page, &supported()), &refused());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "the manual is out of date; run `UPDATE=1 cargo test -p anser-resp`");
    }
}
