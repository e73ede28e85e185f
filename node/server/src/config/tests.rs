//! Tests of configuration parsing, defaults and error messages.

use super::{
    CommitLog, Conditional, DIRECTORY_DEPTH_MAX, LogFormat, NodeConfig, disk_capacity_bytes, used_bytes,
};
use crate::duration::OrOff;
use anser_gateway::config::{ChannelScope, Multi};
use std::path::Path;
use std::time::Duration;

const GOOD: &str = r#"
[node]
name = "n1"
dc = "dc1"
zone = "z1"
data_dir = "data"
[listen]
quic = "127.0.0.1:7400"
[cluster]
seeds = ["127.0.0.1:7402"]
[tls]
ca = "ca.pem"
cert = "n1.pem"
key = "/keys/n1.key"
"#;

fn parse(text: &str, environment: &[(&str, &str)]) -> Result<NodeConfig, String> {
    let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
    NodeConfig::parse(text, Path::new("/etc/anser/node.toml"), environment).map_err(|error| error.to_string())
}

#[test]
fn defaults_follow_from_the_quic_address() {
    let config = parse(GOOD, &[]).unwrap();
    assert_eq!(config.bulk.to_string(), "127.0.0.1:7401");
    assert_eq!(config.http.to_string(), "127.0.0.1:7401");
    assert_eq!(config.advertise.address(), Some(config.quic));
    assert_eq!(config.data_dir, Path::new("/etc/anser/data"));
    assert_eq!(config.key, Path::new("/keys/n1.key"));
    assert_eq!(config.log_format, LogFormat::Text);
}

#[test]
fn environment_overrides_the_file() {
    let environment = [
        ("ANSER_NODE_WEIGHT", "200"),
        ("ANSER_LIMITS_MEMORY", "256MiB"),
        ("ANSER_LIMITS_MAX_INFLIGHT", "7"),
        ("ANSER_LIMITS_REQUEST_THREADS", "5"),
        ("ANSER_LIMITS_SCRUB", "7d"),
        ("ANSER_LIMITS_WAN_BANDWIDTH", "10MiB"),
        ("ANSER_LIMITS_REBALANCE_BANDWIDTH", "200MiB"),
        ("ANSER_CLUSTER_SEEDS", "127.0.0.1:1,n2.shop.test:2"),
        ("ANSER_LISTEN_ADVERTISE", "n1.shop.test:7400"),
        ("ANSER_LOG_FORMAT", "json"),
        ("ANSER_PROFILE", "not a setting"),
        ("HOME", "/root"),
    ];
    let config = parse(GOOD, &environment).unwrap();
    assert_eq!(config.weight.get(), 200);
    assert_eq!(config.memory_bytes, 256 << 20);
    assert_eq!(config.max_inflight, 7);
    assert_eq!(config.request_threads.size(), 5);
    assert_eq!(config.wan_bytes_per_second, Some(10 << 20));
    assert_eq!(config.rebalance_bytes_per_second, Some(200 << 20));
    assert_eq!(config.scrub_within, Some(Duration::from_secs(7 * 86400)));
    assert_eq!(parse(GOOD, &[("ANSER_LIMITS_SCRUB", "off")]).unwrap().scrub_within, None);
    assert_eq!(config.remove_after, None, "the cluster's default applies");
    let remove_after =
        |value| parse(GOOD, &[("ANSER_CLUSTER_REMOVE_AFTER", value)]).map(|set| set.remove_after);
    assert_eq!(remove_after("2h").unwrap(), Some(OrOff(Some(Duration::from_secs(7200)))));
    assert_eq!(remove_after("off").unwrap(), Some(OrOff(None)));
    assert!(remove_after("soon").is_err());
    assert_eq!(config.seeds.len(), 2);
    assert_eq!(config.advertise.to_string(), "n1.shop.test:7400");
    assert_eq!(config.log_format, LogFormat::Json);
}

#[test]
fn slow_requests_have_a_threshold_unless_it_is_off() {
    let threshold = |value| parse(GOOD, &[("ANSER_LOG_SLOW_REQUEST", value)]).map(|set| set.slow_request);
    assert_eq!(parse(GOOD, &[]).unwrap().slow_request, Some(Duration::from_millis(500)));
    assert_eq!(threshold("20ms"), Ok(Some(Duration::from_millis(20))));
    assert_eq!(threshold("off"), Ok(None));
    assert!(threshold("20").unwrap_err().contains("500ms"));
}

#[test]
fn http_hosts_are_a_list_of_names() {
    let allows =
        |text: &str, environment: &[_]| parse(text, environment).unwrap().http_hosts.allows("b.example");
    let listed = |hosts: &str| GOOD.replace("[listen]", &format!("[listen]\nhttp_hosts = {hosts}"));
    assert!(!allows(GOOD, &[]));
    assert!(allows(&listed(r#"["a.example", "B.example"]"#), &[]));
    assert!(allows(GOOD, &[("ANSER_LISTEN_HTTP_HOSTS", "a.example, b.example")]));
    let error = parse(&listed(r#"["https://b.example"]"#), &[]).unwrap_err();
    assert!(error.contains("node.toml:8: http_hosts") && error.contains("without a scheme"), "{error}");
}

#[test]
fn witness_is_synced_for_critical_writes_unless_configured() {
    use crate::disk::SyncWitness;
    let set_to = |value: &str| parse(&format!("{GOOD}[storage]\nsync_witness = {value}\n"), &[]);
    assert_eq!(parse(GOOD, &[]).unwrap().sync_witness, SyncWitness::Critical);
    assert_eq!(set_to("\"all\"").unwrap().sync_witness, SyncWitness::All);
    assert_eq!(parse(GOOD, &[("ANSER_STORAGE_SYNC_WITNESS", "off")]).unwrap().sync_witness, SyncWitness::Off);
    assert!(set_to("\"on\"").unwrap_err().contains("`off`, `critical`, `all`"));
}

#[test]
fn commit_log_is_sled_unless_configured() {
    let files = format!("{GOOD}[storage]\ncommit_log = \"files\"\n");
    let overridden = |text, value| parse(text, &[("ANSER_STORAGE_COMMIT_LOG", value)]).unwrap().commit_log;
    assert_eq!(parse(GOOD, &[]).unwrap().commit_log, CommitLog::Sled);
    assert_eq!(parse(&files, &[]).unwrap().commit_log, CommitLog::Files);
    assert_eq!(overridden(GOOD, "files"), CommitLog::Files);
    assert_eq!(overridden(&files, "sled"), CommitLog::Sled);
}

#[test]
fn every_error_is_one_line_that_names_the_setting() {
    type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);
    let cases: [Case; 18] = [
        ("[node]\nnmae = \"n1\"\n", &[], &["/etc/anser/node.toml:2", "nmae", "unknown field"]),
        ("[nod]\nname = \"n1\"\n", &[], &["/etc/anser/node.toml:1", "nod"]),
        ("[node]\nname = \"N 1\"\n", &[], &["node.toml:2", "name"]),
        ("[listen]\n\nquic = \"here\"\n", &[], &["node.toml:3", "quic"]),
        ("[listen]\nadvertise = \"10.0.0.256:7400\"\n", &[], &["node.toml:2", "advertise", "no address"]),
        ("[cluster]\nseeds = [\"n2.shop.test\"]\n", &[], &["node.toml:2", "seeds", "port is missing"]),
        ("[limits]\nmemory = \"lots\"\n", &[], &["node.toml:2", "memory", "not a size"]),
        ("[limits]\nscrub = \"never\"\n", &[], &["node.toml:2", "scrub", "30d", "off"]),
        ("[node]\nname = \"n1\"\n", &[], &["[listen] quic is missing"]),
        ("[storage]\ncommit_log = \"file\"\n", &[], &["node.toml:2", "commit_log", "`sled` or `files`"]),
        (GOOD, &[("ANSER_STORAGE_COMMIT_LOG", "wal")], &["ANSER_STORAGE_COMMIT_LOG", "`sled` or `files`"]),
        ("[limits]\nwan_bandwidth = \"20Mbit\"\n", &[], &["node.toml:2", "wan_bandwidth", "not a size"]),
        (GOOD, &[("ANSER_LIMITS_WAN_BANDWIDTH", "0")], &["wan_bandwidth", "64KiB", "no limit"]),
        (GOOD, &[("ANSER_LIMITS_REBALANCE_BANDWIDTH", "0")], &["rebalance_bandwidth", "1MiB"]),
        (GOOD, &[("ANSER_LIMITS_REQUEST_THREADS", "0")], &["[limits] request_threads", "1 and 16"]),
        (GOOD, &[("ANSER_LIMITS_REQUEST_THREADS", "17")], &["[limits] request_threads", "1 and 16"]),
        (GOOD, &[("ANSER_NODE_WIEGHT", "2")], &["ANSER_NODE_WIEGHT", "unknown field"]),
        (GOOD, &[("ANSER_LIMITS_MEMORY", "1MiB")], &["[limits] memory", "128MiB"]),
    ];
    for (text, environment, parts) in cases {
        let error = parse(text, environment).unwrap_err();
        assert!(!error.contains('\n'), "{error}");
        for part in parts {
            assert!(error.contains(part), "{error:?} lacks {part:?}");
        }
    }
}

#[test]
fn redis_gateway_is_off_and_strict_unless_configured() {
    let listen = ("ANSER_LISTEN_REDIS", "127.0.0.1:6379");
    assert_eq!(parse(GOOD, &[("ANSER_REDIS_FLUSH", "true")]).unwrap().gateway, None);
    let on = GOOD.replace("[listen]", "[listen]\nredis = \"[::1]:6379\"");
    assert_eq!(parse(&on, &[("ANSER_LISTEN_REDIS", "off")]).unwrap().gateway, None);
    let usual = parse(&on, &[]).unwrap().gateway.unwrap();
    assert_eq!((usual.conditional, usual.flush, usual.is_development), (Conditional::Refuse, false, false));
    assert!(!usual.requires_login());
    let environment = [
        listen,
        ("ANSER_REDIS_KEYSPACES", "sessions, locks"),
        ("ANSER_REDIS_CONDITIONAL", "best_effort"),
        ("ANSER_REDIS_MULTI", "atomic"),
        ("ANSER_REDIS_CHANNELS", "shared"),
        ("ANSER_REDIS_FLUSH", "true"),
        ("ANSER_REDIS_PASSWORD_FILE", "passwords"),
        ("ANSER_REDIS_MAX_CONNECTIONS", "7"),
        ("ANSER_REDIS_MAX_WAIT", "500ms"),
        ("ANSER_REDIS_IDLE_TIMEOUT", "5m"),
        ("ANSER_LIMITS_MAX_INFLIGHT", "1"),
    ];
    let redis = parse(GOOD, &environment).unwrap().gateway.unwrap();
    assert_eq!(redis.keyspaces.iter().map(|name| name.as_str()).collect::<Vec<_>>(), ["sessions", "locks"]);
    assert_eq!((redis.conditional, redis.flush), (Conditional::BestEffort, true));
    assert_eq!((usual.channels, redis.channels), (ChannelScope::Keyspace, ChannelScope::Shared));
    assert_eq!((usual.multi, redis.multi), (Multi::Auto, Multi::Atomic));
    for (name, multi) in [("auto", Multi::Auto), ("per_key", Multi::PerKey)] {
        assert_eq!(parse(&on, &[("ANSER_REDIS_MULTI", name)]).unwrap().gateway.unwrap().multi, multi);
    }
    assert_eq!((redis.connections_max, redis.requests_max), (7, 1));
    assert_eq!(redis.wait_max, Duration::from_millis(500));
    assert_eq!((usual.idle_timeout, redis.idle_timeout), (None, Some(Duration::from_secs(300))));
    assert_eq!(
        parse(&on, &[("ANSER_REDIS_IDLE_TIMEOUT", "off")]).unwrap().gateway.unwrap().idle_timeout,
        None
    );
    assert_eq!(redis.password_file.as_deref(), Some(Path::new("/etc/anser/passwords")));
    assert!(redis.requires_login());
}

#[test]
fn sentinel_port_needs_the_redis_port_and_tls_beyond_loopback() {
    let public = ("ANSER_LISTEN_SENTINEL", "0.0.0.0:26379");
    let redis = ("ANSER_LISTEN_REDIS", "127.0.0.1:6379");
    assert!(parse(GOOD, &[public]).unwrap_err().contains("set [listen] redis"));
    assert!(parse(GOOD, &[public, redis]).unwrap_err().contains("requires TLS"));
    let secured = parse(GOOD, &[public, redis, ("ANSER_REDIS_CERT", "c"), ("ANSER_REDIS_KEY", "k")]);
    assert_eq!(secured.unwrap().gateway.unwrap().sentinel_address(), public.1.parse().ok());
}

#[test]
fn sentinel_port_differs_from_the_other_ports() {
    for taken in ["127.0.0.1:6379", "0.0.0.0:7401", "127.0.0.1:7480"] {
        let settings = [
            ("ANSER_LISTEN_REDIS", "127.0.0.1:6379"),
            ("ANSER_LISTEN_API", "127.0.0.1:7480"),
            ("ANSER_LISTEN_SENTINEL", taken),
        ];
        assert!(parse(GOOD, &settings).unwrap_err().contains("has the same port"), "{taken}");
    }
}

#[test]
fn unsafe_or_invalid_redis_settings_are_rejected() {
    const TLS: &str = "cert = \"c\"\nkey = \"k\"";
    for (address, settings, parts) in [
        ("0.0.0.0:6379", "", ["[listen] redis", "requires TLS"]),
        ("[::]:6379", "password_file = \"p\"", ["[listen] redis", "requires TLS"]),
        ("10.0.0.1:6379", &format!("{TLS}\ndevelopment = true"), ["[redis] development", "loopback"]),
        ("10.0.0.1:6379", "cert = \"c\"", ["[redis] key", "missing"]),
        ("localhost:6379", "", ["node.toml:8: redis", "127.0.0.1:6379"]),
        ("127.0.0.1:6379", "keyspaces = []", ["[redis] keyspaces", "empty"]),
        ("127.0.0.1:6379", "keyspaces = [\"A\"]", ["keyspaces", "a-z"]),
        ("127.0.0.1:6379", "conditional = \"yes\"", ["conditional", "`refuse` or `best_effort`"]),
        ("127.0.0.1:6379", "multi = \"yes\"", ["multi", "`auto`, `per_key`, `atomic`"]),
        ("127.0.0.1:6379", "max_connections = 0", ["max_connections", "nonzero"]),
        ("127.0.0.1:6379", "idle_timeout = \"500ms\"", ["[redis] idle_timeout", "1s to 30d"]),
        ("127.0.0.1:6379", "max_wait = \"off\"", ["[redis] max_wait", "100ms to 10m"]),
        ("127.0.0.1:6379", "max_wait = \"1h\"", ["[redis] max_wait", "100ms to 10m"]),
    ] {
        let text = GOOD.replace("[listen]", &format!("[listen]\nredis = \"{address}\""));
        let error = parse(&format!("{text}[redis]\n{settings}"), &[]).unwrap_err();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
    let public = parse(&format!("{GOOD}[redis]\n{TLS}"), &[("ANSER_LISTEN_REDIS", "0.0.0.0:6379")]);
    assert!(public.unwrap().gateway.unwrap().requires_login());
}

#[test]
fn advertised_redis_port_zero_is_reported() {
    let redis = ("ANSER_LISTEN_REDIS", "127.0.0.1:6379");
    let config = parse(GOOD, &[redis, ("ANSER_REDIS_ADVERTISE", "redis.example:0")]).unwrap();
    assert!(config.warnings.concat().contains("[redis] advertise: clients cannot connect to port 0"));

    let sentinel = ("ANSER_LISTEN_SENTINEL", "127.0.0.1:26379");
    let error =
        parse(GOOD, &[redis, sentinel, ("ANSER_REDIS_SENTINEL_ADVERTISE", "10.0.0.1:0")]).unwrap_err();
    assert!(error.contains("[redis] sentinel_advertise: clients cannot connect to port 0"), "{error}");
}

#[test]
fn long_timers_can_only_be_shortened_and_cause_a_warning() {
    let config = parse(GOOD, &[("ANSER_TESTING_RETRY_WINDOW", "30s")]).unwrap();
    assert_eq!(config.timers.retry_window, Duration::from_secs(30));
    assert_eq!(config.timers.disk_timeout, Duration::from_secs(60));
    assert_eq!(config.warnings, ["[testing] changes timers; remove it in production"]);
    for invalid in ["1s", "2m", "off"] {
        let error = parse(GOOD, &[("ANSER_TESTING_DISK_TIMEOUT", invalid)]).unwrap_err();
        assert!(error.ends_with("[testing] disk_timeout: must be from 5s to 1m"), "{error}");
    }
}

#[test]
fn request_timeout_of_the_gateway_can_only_be_lengthened() {
    let listener = ("ANSER_LISTEN_REDIS", "127.0.0.1:6379");
    let with_timeout = |text| parse(GOOD, &[listener, ("ANSER_TESTING_REQUEST_TIMEOUT", text)]);
    assert_eq!(parse(GOOD, &[listener]).unwrap().gateway.unwrap().request_timeout, Duration::from_secs(2));
    assert_eq!(with_timeout("15s").unwrap().gateway.unwrap().request_timeout, Duration::from_secs(15));
    assert!(with_timeout("1s").unwrap_err().ends_with("[testing] request_timeout: must be from 5s to 1m"));
}

#[test]
fn api_is_off_unless_configured_and_needs_tls_beyond_loopback() {
    assert!(parse(GOOD, &[]).unwrap().api.is_none());
    let local =
        parse(GOOD, &[("ANSER_LISTEN_API", "127.0.0.1:7780"), ("ANSER_API_MAX_CONNECTIONS", "8")]).unwrap();
    assert_eq!(local.api.unwrap().watches_max(), 6);
    assert_eq!(local.gateway.unwrap().redis_address, None);
    let public = ("ANSER_LISTEN_API", "0.0.0.0:7780");
    let error = parse(GOOD, &[public, ("ANSER_LISTEN_REDIS", "127.0.0.1:6379")]).unwrap_err();
    assert!(error.contains("[listen] api") && error.contains("requires TLS"), "{error}");
    let secured = parse(GOOD, &[public, ("ANSER_REDIS_CERT", "c"), ("ANSER_REDIS_KEY", "k")]);
    assert!(secured.unwrap().gateway.unwrap().requires_login());
}

#[test]
fn idle_timeout_of_the_api_is_bounded() {
    let seconds = |timeout| {
        let config =
            parse(GOOD, &[("ANSER_LISTEN_API", "127.0.0.1:7780"), ("ANSER_API_IDLE_TIMEOUT", timeout)]);
        config.map(|config| config.api.unwrap().idle_timeout.as_secs())
    };
    assert_eq!(seconds("11m"), Ok(660));
    for invalid in ["off", "500ms", "2h"] {
        assert!(seconds(invalid).unwrap_err().contains("from 1s to 1h"), "{invalid}");
    }
}

#[test]
fn only_a_local_development_cluster_shares_the_address_of_the_console() {
    let api = |api, http, development| {
        let environment = [
            ("ANSER_LISTEN_API", api),
            ("ANSER_LISTEN_HTTP", http),
            ("ANSER_REDIS_DEVELOPMENT", development),
        ];
        parse(GOOD, &environment).map(|config| config.api)
    };
    assert!(api("http", "127.0.0.1:80", "true").unwrap().unwrap().shares_console);
    assert!(api("http", "127.0.0.1:80", "false").unwrap().is_none());
    assert!(api("http", "0.0.0.0:80", "true").unwrap().is_none());
    assert!(api("127.0.0.1:80", "127.0.0.1:80", "false").unwrap_err().contains("read-only"));
}

#[test]
fn used_space_counts_as_capacity() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    assert!(disk_capacity_bytes(&data) > 0, "the directory does not exist yet");
    std::fs::create_dir_all(data.join("store/tables")).unwrap();
    std::fs::write(data.join("store/tables/db"), vec![7; 1 << 20]).unwrap();
    std::fs::File::open(data.join("store/tables/db")).unwrap().sync_all().unwrap();
    assert!(used_bytes(&data, DIRECTORY_DEPTH_MAX) >= 1 << 20);
}
