//! The top-level help, which lists the commands in groups. clap has headings only for arguments.
//!
//! Invariant: every command is listed once. One without a group is listed last.

use clap::Command;

/// The headings, each with its commands in the order in which a new user needs them.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Data",
        &[
            "put",
            "get",
            "del",
            "counter",
            "map",
            "set",
            "sorted-set",
            "list",
            "scan",
            "range",
            "watch",
            "feed",
            "load",
            "export",
            "keyspace",
        ],
    ),
    (
        "Cluster",
        &[
            "dev",
            "demo",
            "node",
            "init",
            "join",
            "leave",
            "cluster",
            "health",
            "repair",
            "bench",
            "kubernetes",
        ],
    ),
    ("Backup", &["backup", "restore", "store"]),
    ("Security", &["certs", "access", "password"]),
];

/// Replaces the list of commands in the help of `root`.
pub fn with_groups(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let names = || root.get_subcommands().map(Command::get_name);
    let width = names().map(str::len).max().unwrap_or(0);
    let section = |heading: &str, names: &[&str]| {
        let row = |name: &&str| {
            // clap adds the command `help` later.
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| "Print the help of a command".to_owned(), ToString::to_string);
            format!("  {literal}{name:width$}{literal:#}  {about}\n")
        };
        format!("{header}{heading} commands:{header:#}\n{}\n", names.iter().map(row).collect::<String>())
    };
    let is_ungrouped = |name: &&str| GROUPS.iter().all(|(_, names)| !names.contains(name));
    let others: Vec<&str> = names().filter(is_ungrouped).chain(["help"]).collect();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    template.extend(GROUPS.iter().map(|(heading, names)| section(heading, names)));
    template += &section("Other", &others);
    template += &format!("{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    /// The first word of each entry below a heading.
    fn entries<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
        let lines = help.lines().skip_while(|line| *line != heading).skip(1);
        let lines = lines.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("       "));
        lines.filter_map(|line| line.split_whitespace().next()).collect()
    }

    #[test]
    fn every_command_is_listed_once_under_its_heading() {
        let mut root = with_groups(crate::Cli::command());
        let help = root.render_help().to_string();
        let headings = ["Data", "Cluster", "Backup", "Security", "Other"];
        let groups = headings.map(|heading| entries(&help, &format!("{heading} commands:")));
        assert_eq!(groups[3], ["certs", "access", "password"]);
        assert_eq!(groups[4], ["completions", "man", "help"], "give each new command a group");
        let mut listed = groups.concat();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        commands.sort_unstable();
        assert_eq!(listed, commands);
        assert!(help.contains("--version") && help.contains("Exit status:"), "{help}");
    }

    /// Checks that only the common flags of a command lack a heading, and that each heading lists its flag.
    fn check_groups(command: &str, groups: &[(&str, &str)]) {
        let mut root = crate::Cli::command();
        let help = root.find_subcommand_mut(command).unwrap().render_help().to_string();
        assert_eq!(
            entries(&help, "Options:"),
            ["--json", "--profile", "-h,"],
            "give each new flag a heading"
        );
        for (heading, flag) in groups {
            assert!(entries(&help, heading).contains(flag), "{heading} {help}");
        }
    }

    #[test]
    fn flags_of_backup_have_groups() {
        let groups = [
            ("Reading the cluster:", "--part"),
            ("Files:", "--base"),
            ("Repositories:", "--keep-for"),
            ("Continuous backup:", "--every"),
            ("Inspection:", "--verify"),
        ];
        check_groups("backup", &groups);
    }

    #[test]
    fn flags_of_restore_have_groups() {
        let groups = [
            ("Repositories:", "--before"),
            ("Files:", "--base"),
            ("What to restore:", "--prefix"),
            ("Writing to the cluster:", "--overwrite"),
        ];
        check_groups("restore", &groups);
    }
}
