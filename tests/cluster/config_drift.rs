//! A data centre, zone or weight edited in `node.toml` is reported, and the ring's value stays in effect.

use anser_testkit::standalone::Site;
use anser_testkit::{SOON, wait_for};

#[test]
fn edited_location_is_reported_and_local_levels_use_the_ring() {
    let site = Site::new(1);
    let node = site.start(1, site.node_command(1));
    site.anser(&["init", "--profile", "alice.toml", "--member", &format!("n1={}", site.address(1))]).exits(0);
    wait_for("the node is ready", SOON, || node.answers("/ready"));
    let local = ["--profile", "web.toml", "--consistency", "local_quorum", "--timeout", "30s"];
    site.anser(&[&["put", "k", "v"], &local[..]].concat()).exits(0);
    assert!(!node.log().contains("in the ring"), "{}", node.log());
    node.stop();

    site.write("n1.toml", &site.config(1).replace("dc1", "berlin").replace("\"z1\"", "\"z9\"\nweight = 200"));
    let node = site.start(1, site.node_command(1));
    wait_for("the node is ready", SOON, || node.answers("/ready"));
    for (setting, in_ring) in [("dc is berlin", "dc1"), ("zone is z9", "z1"), ("weight is 200", "100")] {
        let warning = format!("{setting} in the configuration but {in_ring} in the ring");
        wait_for(&warning, SOON, || node.log().contains(&warning));
    }
    assert_eq!(site.anser(&[&["get", "k"], &local[..]].concat()).exits(0).text(), "v");
    node.stop();
}
