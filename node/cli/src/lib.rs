//! The `anser` command line: parses the arguments, runs one command, and maps its result to an exit status.
//!
//! Each command has a module with an `Args` type and a `run` function. Results go to stdout; progress,
//! warnings and errors go to stderr. A failure is reported in one line, and `failure.rs` defines its exit
//! status.

mod access;
mod backup;
mod bulk;
mod certs;
mod client;
mod clock;
mod cluster;
mod damage;
mod data;
mod definition;
mod demo;
mod dev;
mod failover;
mod failure;
mod files;
mod health;
mod help;
mod interruption;
mod keyspace;
mod kubernetes;
mod leave;
mod man;
mod node;
mod output;
mod parse;
mod password;
mod patience;
mod platform;
mod ring_error;
mod store;
mod suggestions;
mod version;

#[cfg(feature = "fuzzing")]
pub use backup::format::fuzzing::read_backup;
#[cfg(feature = "fuzzing")]
pub use backup::repository::fuzzing::read_segment;
#[cfg(feature = "fuzzing")]
pub use backup::restore::read_restore_record;
use bulk::load;
#[cfg(feature = "fuzzing")]
pub use bulk::load::fuzzing::read_csv_values;
use clap::{CommandFactory, FromArgMatches, Parser};
use client::ClientArgs;
use cluster::{init, members, repair};
pub use data::bench::zipfian;
use data::{bench, keys, scan, types};
use failure::{Failure, exit_code};
use futures_util::future::LocalBoxFuture;
use std::process::ExitCode;

/// The top-level commands.
#[derive(Debug, Parser)]
#[command(
    name = "anser",
    version = version::SHORT,
    long_version = version::long(),
    about = "A leaderless, multi-data-centre, self-healing key-value store",
    after_help = "\
Examples:
  anser dev                    start a local three-node cluster
  anser put greeting hello     write a key (from another terminal)
  anser get greeting           read it back

Exit status: 0 success, 1 key not found, 2 invalid usage or input, 3 unavailable (not applied),
4 unknown (possibly applied), 5 conflict, 6 not allowed, 7 cluster unreachable, 70 internal error,
130 interrupted.",
    arg_required_else_help = true
)]
enum Cli {
    /// Run a development cluster on this machine
    Dev(dev::DevArgs),
    /// Demonstrate node failure, conflicts and repair on a temporary cluster
    Demo(demo::DemoArgs),
    /// Run one node in the foreground
    Node(Box<node::NodeArgs>),
    /// Check that a node is ready, live, settled or safe to stop
    Health(health::HealthArgs),
    /// Initialize a new cluster from running nodes
    Init(init::InitArgs),
    /// Add a running node to the cluster
    Join(members::JoinArgs),
    /// Decommission the node on this machine, with its own certificate
    Leave(leave::LeaveArgs),
    /// Create the CA and issue certificates
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// Write a key
    Put(keys::PutArgs),
    /// Read a key
    Get(keys::GetArgs),
    /// Delete a key, or the keys of a group or prefix
    Del(keys::DelArgs),
    /// Add to a counter, or read it
    #[command(subcommand)]
    Counter(types::CounterCommand),
    /// Update or read a map of fields (a hash in Redis)
    #[command(subcommand)]
    Map(types::MapSubcommand),
    /// Update or read a set
    #[command(subcommand, after_help = "To write a plain value, use `anser put KEY VALUE`.")]
    Set(types::SetSubcommand),
    /// Update or read a set that is ordered by scores
    #[command(subcommand)]
    SortedSet(types::SortedSetSubcommand),
    /// Update or read a list
    #[command(subcommand, after_help = "To list the keys of a keyspace, use `anser scan`.")]
    List(types::ListSubcommand),
    /// List or count the keys of a keyspace
    Scan(scan::ScanArgs),
    /// List the keys of a group, in order
    Range(data::range::RangeArgs),
    /// Print a key or a group whenever it changes
    Watch(data::watch::WatchArgs),
    /// Print the changes of a keyspace since a cursor
    Feed(data::feed::FeedArgs),
    /// Import JSON, CSV or TSV, or copy a Redis database
    Load(load::LoadArgs),
    /// Print a keyspace as JSON lines, which `load` reads back
    Export(bulk::export::ExportArgs),
    /// Back up keyspaces to a file or a repository while the cluster serves, or verify a backup
    Backup(Box<backup::BackupArgs>),
    /// Restore keyspaces from backups
    Restore(backup::restore::RestoreArgs),
    /// Measure throughput and latency, and verify the values read
    Bench(bench::BenchArgs),
    /// Inspect the cluster and change its topology
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Manage keyspaces
    #[command(subcommand)]
    Keyspace(keyspace::KeyspaceCommand),
    /// Revoke certificates and grant access to keyspaces
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Manage the passwords of the Redis gateway and the HTTP API
    #[command(subcommand)]
    Password(password::PasswordCommand),
    /// Run anti-entropy repair now and wait for it to finish
    Repair(repair::RepairArgs),
    /// Verify, inspect or salvage the data directory of a stopped node
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Update the pods of the Helm chart
    #[command(subcommand)]
    Kubernetes(kubernetes::KubernetesCommand),
    /// Print shell completions
    #[command(after_help = "\
Example:
  anser completions bash > ~/.local/share/bash-completion/completions/anser")]
    Completions {
        /// Shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Write a man page for every command
    Man(man::ManArgs),
}

impl Cli {
    fn run(self) -> Result<(), Failure> {
        match self {
            Cli::Dev(args) => on_one_thread(async { Ok(dev::run(args).await?) }),
            Cli::Demo(args) => on_one_thread(async { Ok(demo::run(args).await?) }),
            Cli::Node(args) => Ok(args.run()?),
            Cli::Health(args) => on_one_thread(args.run()),
            Cli::Init(args) => on_one_thread(async { Ok(init::run(args).await?) }),
            Cli::Join(args) => on_one_thread(args.run()),
            Cli::Leave(args) => on_one_thread(args.run()),
            Cli::Certs(command) => on_one_thread(async { Ok(certs::run(command).await?) }),
            Cli::Put(args) => on_one_thread(args.run()),
            Cli::Get(args) => on_one_thread(args.run()),
            Cli::Del(args) => on_one_thread(args.run()),
            Cli::Counter(command) => on_one_thread(command.run()),
            Cli::Map(command) => on_one_thread(command.run()),
            Cli::Set(command) => on_one_thread(command.run()),
            Cli::SortedSet(command) => on_one_thread(command.run()),
            Cli::List(command) => on_one_thread(command.run()),
            Cli::Scan(args) => on_one_thread(args.run()),
            Cli::Range(args) => on_one_thread(args.run()),
            Cli::Watch(args) => on_one_thread(args.run()),
            Cli::Feed(args) => on_one_thread(args.run()),
            Cli::Load(args) => on_one_thread(args.run()),
            Cli::Export(args) => on_one_thread(args.run()),
            Cli::Backup(args) => on_one_thread(args.run()),
            Cli::Restore(args) => on_one_thread(args.run()),
            Cli::Bench(args) => on_one_thread(args.run()),
            Cli::Cluster(command) => on_one_thread(command.run()),
            Cli::Keyspace(command) => on_one_thread(command.run()),
            Cli::Access(command) => on_one_thread(command.run()),
            Cli::Password(command) => Ok(password::run(command)?),
            Cli::Repair(args) => on_one_thread(args.run()),
            Cli::Store(command) => on_one_thread(command.run()),
            Cli::Kubernetes(command) => on_one_thread(command.run()),
            Cli::Man(args) => args.run(Cli::command()),
            Cli::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Cli::command(), "anser", &mut script);
                output::bytes(&script)
            }
        }
    }
}

/// Runs a command on a single-threaded runtime, which is the cheapest for a client that mostly waits.
fn on_one_thread(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    block_on(Box::pin(command))
}

/// Not generic, so that the runtime's scheduler is compiled once instead of for every command.
fn block_on(command: LocalBoxFuture<'_, Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .map_err(|error| Failure::bug(format!("cannot start the async runtime: {error}")))?
        .block_on(command)
}

/// Runs the command given in the process's arguments, and returns its exit status.
pub fn main() -> ExitCode {
    platform::disable_huge_pages();
    let matches = help::with_groups(Cli::command()).try_get_matches();
    let cli = match matches.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches)) {
        Ok(cli) => cli,
        Err(error) => return report_parse_error(&error),
    };
    match client::substitution::report(cli.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::note(&format!("anser: {}", without_secrets(failure.to_string())));
            ExitCode::from(exit_code(&failure))
        }
    }
}

/// Prints the requested help or version, or reports a usage error in one line like any other failure.
fn report_parse_error(error: &clap::Error) -> ExitCode {
    use clap::error::ErrorKind::{DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, DisplayVersion};
    let is_help =
        matches!(error.kind(), DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand | DisplayVersion);
    if is_help {
        let _ignored = error.print();
    } else {
        output::note(&format!("anser: {}", without_secrets(usage_error(error))));
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

/// Hides join tokens, and the logins of the URLs among the arguments. An error can quote either if it is in
/// the wrong place.
fn without_secrets(message: String) -> String {
    let mut message = anser_issuer::redact(&message);
    for argument in std::env::args_os() {
        if let Some(login) = load::login_of(&argument.to_string_lossy()) {
            // Messages collapse whitespace, and some escape the argument.
            for form in [login.to_owned(), login.escape_debug().to_string()] {
                message = message.replace(&Failure::usage(form).line, "***");
            }
        }
    }
    message
}

/// Condenses clap's error to one line. For a command name known from other stores, suggests the equivalent.
fn usage_error(error: &clap::Error) -> String {
    use clap::error::{ContextKind, ContextValue};
    let message = error.to_string();
    // Only the top-level usage line has three words: `Usage: anser <COMMAND>`.
    let is_top_level =
        message.lines().any(|line| line.starts_with("Usage: ") && line.split(' ').count() == 3);
    if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && is_top_level
        && let Some(suggestion) = suggestions::for_unknown_command(word)
    {
        return format!("unknown command {word:?}; use `{suggestion}`, or see `anser help`");
    }
    if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && let Some(advice) = suggestions::for_misused_command(&message)
    {
        return format!("unknown subcommand {word:?}; {advice}");
    }
    let paragraphs = message.trim_start_matches("error: ").split("\n\n").map(Failure::usage);
    paragraphs.map(|paragraph| paragraph.line).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_error_is_one_line() {
        for line in [&["anser", "got"][..], &["anser", "get"], &["anser", "put", "k", "--w", "0"]] {
            let message = usage_error(&Cli::try_parse_from(line).unwrap_err());
            assert_eq!(message.lines().count(), 1, "{message}");
            assert!(message.contains("--help") && !message.starts_with("error"), "{message}");
        }
    }

    #[test]
    fn unknown_command_suggests_the_equivalent() {
        for (line, word) in [
            (&["anser", "status"][..], "`anser cluster status`"),
            (&["anser", "set", "k", "v"], "`anser put KEY VALUE`"),
            (&["anser", "delete", "k"], "`anser del KEY`"),
            (&["anser", "gett", "k"], "'get'"),
        ] {
            let message = usage_error(&Cli::try_parse_from(line).unwrap_err());
            assert!(message.contains(word) && message.lines().count() == 1, "{message}");
        }
        for line in [&["anser", "help"][..], &["anser", "help", "put"]] {
            assert_eq!(Cli::try_parse_from(line).unwrap_err().exit_code(), 0, "{line:?}");
        }
    }

    /// All commands below `command` that have no subcommands.
    fn leaves(command: &clap::Command) -> Vec<&clap::Command> {
        let commands = command.get_subcommands().filter(|command| command.get_name() != "help");
        let inside: Vec<_> = commands.flat_map(leaves).collect();
        if inside.is_empty() { vec![command] } else { inside }
    }

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_an_example() {
        let mut root = Cli::command();
        root.build();
        for leaf in leaves(&root) {
            let help = leaf.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Example"), "{} has no example", leaf.get_name());
        }
    }

    #[test]
    fn nested_commands_have_man_pages_with_their_examples() {
        let directory = tempfile::tempdir().unwrap();
        let pages = directory.path().join("man1");
        Cli::parse_from(["anser", "man", pages.to_str().unwrap()]).run().unwrap();
        let page = std::fs::read_to_string(pages.join("anser-keyspace-create.1")).unwrap();
        assert!(page.contains(".nf\nExample") && page.contains("grouped"), "{page}");
        assert!(pages.join("anser.1").exists());
    }

    #[test]
    fn usage_error_exits_with_2() {
        for line in [
            &["anser", "put"][..],
            &["anser", "nonsense"],
            &["anser", "put", "k", "v", "--consistency", "most"],
            &["anser", "put", "k", "v", "--w", "0"],
            &["anser", "put", "k", "v", "--w", "2", "--consistency", "all"],
            &["anser", "put", "k", "v", "--file", "f"],
            &["anser", "get", "k", "--timeout", "2"],
        ] {
            let error = Cli::try_parse_from(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line:?}");
        }
    }

    #[test]
    fn version_includes_commit_protocol_and_data_format() {
        let error = Cli::try_parse_from(["anser", "--version"]).unwrap_err();
        let text = error.to_string();
        assert_eq!(error.exit_code(), 0);
        for part in ["anser 0.", "commit", "protocol", "format"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
