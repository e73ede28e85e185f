//! Lists every command, argument, flag and value by parsing the help output.

use super::Lines;
use anser_testkit::{program, run};

/// Separates a command from a required argument in the list.
pub const DEMANDS: &str = " demands ";
/// The indentation of a line that only describes the argument above it.
const MEANING_INDENT: &str = "          ";
/// Maximum nesting depth of subcommands.
const DEPTH_MAX: usize = 4;

/// One line per command, argument, flag, value and exit status.
pub fn lines() -> Lines {
    let mut lines = Lines::new();
    command(&mut Vec::new(), &mut lines);
    let help = output(&["--help"]);
    let (_, statuses) = help.split_once("Exit status:").expect("the help lists the exit statuses");
    let numbers = statuses.split(',').filter_map(|status| status.split_whitespace().next());
    lines.extend(numbers.map(|number| format!("exit {number}")));
    lines
}

fn output(words: &[&str]) -> String {
    run(program().args(words), b"").exits(0).text()
}

/// Parses the short help (one line per option) of a command and its subcommands.
fn command(words: &mut Vec<String>, lines: &mut Lines) {
    assert!(words.len() < DEPTH_MAX, "{words:?} is nested too deeply");
    let asked: Vec<&str> = words.iter().map(String::as_str).chain(["-h"]).collect();
    let help = output(&asked);
    let name = [&["anser".to_owned()], words.as_slice()].concat().join(" ");
    lines.insert(name.clone());
    let mut section = "";
    let mut item = String::new();
    for line in help.lines().take_while(|line| !line.starts_with("Example")) {
        if let Some(usage) = line.strip_prefix("Usage: ") {
            let demanded = demanded(usage.strip_prefix(&name).expect("the command's name"));
            lines.extend(demanded.into_iter().map(|word| format!("{name}{DEMANDS}{word}")));
        } else if !line.starts_with(' ') {
            section = line;
        } else if section == "Commands:" || section.ends_with(" commands:") {
            let inside = line.split_whitespace().next().expect("a name");
            // `help` takes any command name and no flags.
            if inside != "help" {
                words.push(inside.to_owned());
                command(words, lines);
                words.pop();
            }
        } else if section.ends_with(':') {
            // The description of a long option is on the next line, indented further.
            let (head, told) = match line.strip_prefix(MEANING_INDENT) {
                Some(told) => ("", told),
                None => line.trim_start().split_once("  ").unwrap_or((line.trim(), "")),
            };
            for word in head.split(", ").filter(|word| !word.is_empty()) {
                item = format!("{name} {}", bare(word));
                lines.insert(item.clone());
            }
            let values = told.split_once("[possible values: ").and_then(|(_, values)| values.split_once(']'));
            let values = values.into_iter().flat_map(|(values, _)| values.split(", "));
            lines.extend(values.map(|value| format!("{item} = {value}")));
        }
    }
}

/// The required parts of a usage line: arguments, and flags without their values.
fn demanded(usage: &str) -> Vec<String> {
    let words = usage.split_whitespace().filter(|word| !word.starts_with('[') && *word != "<COMMAND>");
    let mut after_flag = false;
    let mut demanded = Vec::new();
    for word in words {
        let value = std::mem::replace(&mut after_flag, word.starts_with("--"));
        if !value {
            demanded.push(bare(word));
        }
    }
    demanded
}

/// Strips the brackets that mark an argument as required or optional.
fn bare(word: &str) -> String {
    word.replace(['<', '>', '[', ']'], "")
}
