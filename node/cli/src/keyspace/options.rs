//! The flags of keyspace options, and the check that lets a command refuse them before it changes anything.

use super::parse_choice;
use crate::failure::Failure;
use crate::ring_error::explain;
use anser_client::keyspaces::{KeyspaceOption, SetOrder};
use anser_client::linearizable::Mode;
use anser_client::{Client, KeyspaceName};
use anser_model::ring::Record;
use anser_node::config::ByteSize;

/// One flag for each keyspace option.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct OptionArgs {
    /// Order of plain SET commands: executor (among the key's other commands), or timestamp (faster, but
    /// relies on the nodes' clocks)
    #[arg(long, value_name = "ORDER", value_parser = set_order)]
    set_order: Option<SetOrder>,
    /// About the most that the keyspace may store on each node, such as 10GiB, or off; beyond it, writes that
    /// add data are refused
    #[arg(long, value_name = "SIZE", value_parser = quota)]
    quota: Option<KeyspaceOption>,
}

impl OptionArgs {
    /// The options whose flags were given.
    pub fn given(self) -> Vec<KeyspaceOption> {
        let OptionArgs { set_order, quota } = self;
        [set_order.map(KeyspaceOption::SetOrder), quota].into_iter().flatten().collect()
    }
}

fn set_order(text: &str) -> Result<SetOrder, String> {
    parse_choice(&[SetOrder::Executor, SetOrder::Timestamp].map(|order| (order.name(), order)), text)
}

fn quota(text: &str) -> Result<KeyspaceOption, String> {
    if text == "off" {
        return Ok(KeyspaceOption::Quota(None));
    }
    let ByteSize(bytes) = text.parse().map_err(|why| format!("{why}, or `off`"))?;
    Ok(KeyspaceOption::Quota(Some(bytes)))
}

/// Fails if the cluster would refuse these options for a keyspace of this mode. Changes nothing.
pub(super) async fn check(
    client: &Client,
    name: &KeyspaceName,
    mode: Mode,
    options: &[KeyspaceOption],
) -> Result<(), Failure> {
    Record::check_keyspace_options(name, mode == Mode::Linearizable, options).map_err(Failure::usage)?;
    // The keyspace may not exist yet. An empty change of `default` meets the same check of the members.
    explain(client, client.set_keyspace_options(&KeyspaceName::default(), &[]).await).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_order_is_executor_or_timestamp() {
        assert_eq!(set_order("executor"), Ok(SetOrder::Executor));
        assert_eq!(set_order("timestamp"), Ok(SetOrder::Timestamp));
        assert_eq!(set_order("clock"), Err("expected one of executor, timestamp".to_owned()));
    }

    #[test]
    fn quota_is_a_size_or_off_and_is_shown_as_it_was_given() {
        assert_eq!(quota("10GiB"), Ok(KeyspaceOption::Quota(Some(10 << 30))));
        for text in ["off", "10GiB", "1536MiB", "1048577B"] {
            assert_eq!(quota(text).unwrap().value(), text);
        }
        for text in ["", "-1", "10GB", "99999999TiB"] {
            assert!(quota(text).unwrap_err().ends_with("or `off`"), "{text}");
        }
    }

    #[test]
    fn given_default_is_kept_since_it_resets_the_option() {
        assert!(OptionArgs { set_order: None, quota: None }.given().is_empty());
        let given = OptionArgs { set_order: Some(SetOrder::Executor), quota: None }.given();
        assert_eq!(given, [KeyspaceOption::SetOrder(SetOrder::Executor)]);
    }
}
