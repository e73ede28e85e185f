//! Lists the commands of the Redis gateway.

use super::Lines;
use anser_testkit::TestNode;

/// One line per command.
pub fn lines(node: &TestNode) -> Lines {
    let client = redis::Client::open(format!("redis://{}", node.quic)).unwrap();
    let mut connection = client.get_connection().unwrap();
    let names: Vec<String> = redis::cmd("COMMAND").arg("LIST").query(&mut connection).unwrap();
    names.iter().map(|name| format!("redis {name}")).collect()
}
