//! A node checks certificates before it adopts them, and everything reads PEM files as people save them.
//!
//! I-210: a certificate that passes the verifiers of a handshake is never replaced by one that fails them.
//!
//! I-211: a node is not ready while its certificate fails that check and nobody has accepted it.

use anser_quic::{PemPair, certify_node, create_ca, pem};
use anser_testkit::standalone::Site;
use anser_testkit::{SOON, TestCluster, http_get, wait_for};
use std::fs;
use std::time::{Duration, SystemTime};

#[test]
fn early_certificate_is_adopted_only_once_it_is_valid() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    let node = &cluster.nodes[0];
    let read = |file: &str| fs::read_to_string(cluster.certs().join(file)).unwrap();
    let ca = PemPair { certificate: read("ca.pem"), key: read("ca.key") };
    let key = pem::private_key(read("n1.key").as_bytes()).unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let start = SystemTime::now() + Duration::from_secs(8);
    let validity = start..start + Duration::from_secs(3600);
    let early = certify_node(&ca, "n1", &key.public_key().unwrap(), validity).unwrap();
    fs::write(cluster.certs().join("n1.pem"), early).unwrap();

    wait_for("the node warns", SOON, || node.log().contains("not valid until"));
    cluster.cli("put k v").exits(0);
    wait_for("the node adopts it", SOON, || node.metric("anser_certificate_lifetime_seconds", &[]) == 3600.0);
    assert!(SystemTime::now() + Duration::from_secs(1) >= start);
    wait_for("the refusal ends", SOON, || node.metric("anser_certificate_rejected", &[]) == 0.0);
}

#[test]
fn broken_chain_is_refused_by_a_reload_by_the_check_and_by_readiness() {
    let site = Site::new(1);
    let node = site.start(1, site.node_command(1));
    let good = fs::read_to_string(site.path().join("ca.pem")).unwrap();
    site.write("ca.pem", &create_ca("site").unwrap().certificate);
    site.anser(&["node", "--check", "--config", "n1.toml"]).refused(2, &["n1.pem", "no chain leads"]);
    wait_for("the node warns", SOON, || node.log().contains("keeping the previous certificates"));
    node.stop();

    let node = site.start(1, site.node_command(1));
    let is_unusable = || http_get(node.http, "/ready").unwrap().1.contains("certificate is unusable");
    wait_for("/ready names the cause", SOON, is_unusable);
    site.write("ca.pem", &good);
    wait_for("the corrected file is adopted", SOON, || !is_unusable());
}

#[test]
fn files_from_windows_serve_a_node_and_its_ca() {
    let site = Site::new(1);
    for file in ["ca.pem", "ca.key", "n1.pem", "n1.key"] {
        let path = site.path().join(file);
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
        fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    }
    site.anser(&["node", "--check", "--config", "n1.toml"]).exits(0);
    site.anser(&["certs", "renew", "n1"]).exits(0);
}
