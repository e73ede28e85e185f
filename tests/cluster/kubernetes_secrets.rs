//! `anser certs cluster` keeps its state in Kubernetes Secrets, whose mounts serve nodes and backups.

use anser_testkit::standalone::Site;
use anser_testkit::{CommandOutput, READY_WITHIN, wait_for};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};

fn anser(site: &Site, command: &str) -> CommandOutput {
    site.anser(&command.split_whitespace().collect::<Vec<_>>())
}

fn certs(site: &Site, options: &str) -> CommandOutput {
    let state = "--from shop-authority --in-use shop-node-certs --secrets secrets.json";
    anser(site, &format!("certs cluster --cluster shop {state} --member n1={} {options}", site.address(1)))
}

/// Runs `certs cluster`, and mounts its Secrets.
fn apply(site: &Site, options: &str) {
    certs(site, options).exits(0);
    mount_secrets(site, "shop-authority");
}

/// Mounts each Secret of the manifest as the kubelet does: as links to read-only files in `..data`.
fn mount_secrets(site: &Site, first: &str) {
    let manifest: Value =
        serde_json::from_slice(&fs::read(site.path().join("secrets.json")).unwrap()).unwrap();
    assert_eq!(manifest["items"][0]["metadata"]["name"], first);
    for secret in manifest["items"].as_array().unwrap() {
        let options = &secret["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
        assert_eq!(options, "Prune=false,Delete=false");
        let mount = empty(site, secret["metadata"]["name"].as_str().unwrap());
        fs::create_dir(mount.join("..data")).unwrap();
        for (name, data) in secret["data"].as_object().unwrap() {
            let file = mount.join("..data").join(name);
            fs::write(&file, BASE64_STANDARD.decode(data.as_str().unwrap()).unwrap()).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(0o440)).unwrap();
            symlink(format!("..data/{name}"), mount.join(name)).unwrap();
        }
    }
}

fn empty(site: &Site, name: &str) -> std::path::PathBuf {
    let directory = site.path().join(name);
    if directory.exists() {
        fs::remove_dir_all(&directory).unwrap();
    }
    fs::create_dir_all(&directory).unwrap();
    directory
}

fn files(site: &Site, directory: &str) -> Vec<String> {
    let entries = fs::read_dir(site.path().join(directory)).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name != "..data");
    names.sort();
    names
}

fn first_install() -> Site {
    let site = Site::new(1);
    certs(&site, "").refused(2, &["cannot read shop-authority"]);
    empty(&site, "shop-authority");
    empty(&site, "shop-node-certs");
    site
}

#[test]
fn keys_survive_upgrades_until_they_are_pruned() {
    let site = first_install();
    let second = "--member n2=n2.shop.test:7400";
    let read = |file: &str| fs::read_to_string(site.path().join(file)).unwrap();
    let identities = || ["shop-authority/ca.key", "shop-node-keys/n1.key", "shop-node-keys/n2.key"].map(read);
    apply(&site, &format!("{second} --client web"));
    assert_eq!(files(&site, "shop-node-keys"), ["n1.key", "n2.key"]);
    assert_eq!(files(&site, "shop-node-certs"), ["ca.pem", "n1.pem", "n2.pem"]);
    assert_eq!(files(&site, "shop-client-web"), ["ca.pem", "client.key", "client.pem", "client.toml"]);
    assert_ne!(read("shop-client-web/client.key"), read("shop-client/client.key"));
    let before = identities();
    let certificate = read("shop-node-certs/n2.pem");

    apply(&site, "--days 30");
    assert_eq!(identities(), before);
    assert_ne!(read("shop-node-certs/n2.pem"), certificate, "an unlisted node's certificate is renewed too");
    let remove =
        "cluster reconcile --only remove --if-unlisted-keys shop-node-keys --member n1=n1.shop.test:7400";
    anser(&site, &format!("{remove} --profile none.toml")).refused(2, &["none.toml"]);
    apply(&site, "--prune");
    anser(&site, &format!("{remove} --profile none.toml")).exits(0);
    apply(&site, second);
    assert!(identities()[..2] == before[..2] && identities()[2] != before[2]);

    certs(&site, "--member operator=n3.shop.test:7400").refused(2, &["operator is reserved"]);
    empty(&site, "shop-authority");
    certs(&site, "").refused(2, &["shop-node-certs", "restore the state"]);
}

/// Stands in for an external issuer: writes a holder's files with a new key, as cert-manager names them.
fn issue(site: &Site, kind: &str, name: &str) {
    let directory = empty(site, &format!("issued/{name}"));
    anser(site, &format!("certs {kind} {name} --ca issuer --dir issued/{name}")).exits(0);
    fs::rename(directory.join(format!("{name}.pem")), directory.join("tls.crt")).unwrap();
    fs::rename(directory.join(format!("{name}.key")), directory.join("tls.key")).unwrap();
    fs::copy(site.path().join("issuer/ca.pem"), directory.join("ca.crt")).unwrap();
}

#[test]
fn imported_secrets_keep_every_member_key() {
    let site = first_install();
    empty(&site, "shop-node-keys");
    anser(&site, "certs ca --cluster shop --dir issuer").exits(0);
    for (kind, name) in [("operator", "operator"), ("client", "client"), ("node", "n1"), ("client", "n2")] {
        issue(&site, kind, name);
    }
    let import = |options: &str| {
        let state = "--from issued --in-use shop-node-certs --secrets secrets.json";
        anser(&site, &format!("certs import --cluster shop {state} --member n1=n1.shop.test:7400 {options}"))
    };
    let keys = "--keys-in-use shop-node-keys";
    let apply = |options: &str| {
        import(&format!("{keys} {options}")).exits(0);
        mount_secrets(&site, "shop-operator");
    };
    let second = "--member n2=n2.shop.test:7400";
    import("--client web").refused(2, &["cannot read issued/web/ca.crt"]);
    import(second).refused(2, &["certificate of client n2", "anser://shop/node/n2"]);
    issue(&site, "node", "n2");
    apply(second);
    assert_eq!(files(&site, "shop-node-certs"), ["ca.pem", "n1.pem", "n2.pem"]);
    assert_eq!(files(&site, "shop-client"), ["ca.pem", "client.key", "client.pem", "client.toml"]);

    issue(&site, "node", "n2");
    import(second).refused(2, &["node n2 has a new key", "rotationPolicy: Never"]);
    apply("");
    assert_eq!(files(&site, "shop-node-keys"), ["n1.key", "n2.key"], "n2 may still be a member");
    fs::remove_file(site.path().join("shop-node-keys/n2.key")).unwrap();
    import(keys).refused(2, &["n2.key is missing"]);
    apply("--prune");
    assert_eq!(files(&site, "shop-node-certs"), ["ca.pem", "n1.pem"]);
    apply(second);
}

#[test]
fn node_serves_and_is_backed_up_with_mounted_secrets_and_volumes() {
    let site = first_install();
    apply(&site, "");
    empty(&site, "data-1/lost+found");
    let mut command = site.node_command(1);
    command.env("ANSER_TLS_CA", "shop-node-certs/ca.pem").env("ANSER_TLS_CERT", "shop-node-certs/n1.pem");
    command.env("ANSER_TLS_KEY", "shop-node-keys/n1.key");
    let node = site.start(1, command);
    let member = format!("--member n1={} --partitions 16", site.address(1));
    anser(&site, &format!("cluster reconcile --profile shop-operator/operator.toml {member}")).exits(0);
    wait_for("n1 is ready", READY_WITHIN, || node.answers("/ready"));

    empty(&site, "backups/lost+found");
    for old in ["20200101T000000Z", "20200102T000000Z"] {
        site.write(&format!("backups/shop-{old}.anser"), "");
    }
    let backup = |options: &str| anser(&site, &format!("backup --json --keep 2 {options}"));
    backup("backups/shop.anser").refused(2, &["--keep needs {time}"]);
    backup("backups/shop-{time}.anser --profile none.toml").exits(2);
    assert_eq!(files(&site, "backups").len(), 3, "a failed backup deletes nothing");
    let written = backup("backups/shop-{time}.anser --profile shop-client/client.toml").exits(0).json();
    let written = written["file"].as_str().unwrap();
    assert_eq!(
        files(&site, "backups"),
        ["lost+found", "shop-20200102T000000Z.anser", &written["backups/".len()..]]
    );
    anser(&site, &format!("backup --verify {written}")).exits(0);
}
