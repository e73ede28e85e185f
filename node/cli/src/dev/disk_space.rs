//! Warns when a development cluster refuses writes because its disk is nearly full.

use super::NodeProcess;
use crate::output;
use anser_node::config::ByteSize;
use anser_node::http;

/// Prints a warning if the node has less free space than its reserve.
pub(super) async fn warn_if_low(process: &NodeProcess) {
    let Ok((200, page)) = http::get(process.plan().http, "/metrics").await else { return };
    if let Some((free, reserve)) = shortage(&page) {
        output::note(&format!(
            "writes are refused: only {free} is free on the disk of {}, and each node reserves {reserve}; \
             free some space, or lower ANSER_LIMITS_DISK_RESERVE and ANSER_LIMITS_MEMORY",
            process.plan().directory.display()
        ));
    }
}

/// The free space and the reserve from a metrics page, if the free space is below the reserve.
fn shortage(metrics: &str) -> Option<(ByteSize, ByteSize)> {
    let gauge = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        value.parse::<f64>().ok().map(|value| value as u64)
    };
    let free = gauge("anser_disk_free_bytes")?;
    let reserve = gauge("anser_disk_reserve_bytes")?;
    (free < reserve).then_some((ByteSize(free), ByteSize(reserve)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_than_the_reserve_is_a_shortage() {
        let page = |free: u64| {
            format!(
                "# TYPE anser_disk_free_bytes gauge\nanser_disk_free_bytes {free}\n\
                 anser_disk_reserve_bytes 268435456\n"
            )
        };
        assert_eq!(shortage(&page(100 << 20)), Some((ByteSize(100 << 20), ByteSize(256 << 20))));
        assert_eq!(shortage(&page(256 << 20)), None);
        assert_eq!(shortage(&page(1 << 30)), None);
        assert_eq!(shortage(""), None);
    }
}
