//! Logins, TLS and grants, and the defence against web pages.

use crate::redis::security::{Secure, TLS, password, start};
use anser_testkit::api_client::Http;
use anser_testkit::{free_port, http_get};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::net::SocketAddr;

fn basic(credentials: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(credentials))
}

#[test]
fn foreign_pages_are_refused_and_values_never_run() {
    let cluster = start(&[]);
    let mut http = Http::open(cluster.nodes[0].http);
    let script = b"<script>alert(1)</script>";
    http.put("kv/default/page.html", &["Content-Type: text/html"], script).expect(200);
    for foreign in [
        "Host: rebound.example",
        "Origin: http://other.example",
        "Origin: http://localhost:3000",
        "Origin: null",
        "Sec-Fetch-Site: cross-site",
        "Sec-Fetch-Site: same-site",
    ] {
        for line in ["GET /v1/kv", "PUT /v1/kv", "DELETE /v1/kv", "OPTIONS /v1/kv", "GET /v1/watch"] {
            let response = http.call(&format!("{line}/default/page.html"), &[foreign], b"").expect(403);
            assert!(!response.headers.contains_key("access-control-allow-origin"));
        }
    }
    for own in ["Sec-Fetch-Site: none", "Origin: http://localhost"] {
        let page = http.call("GET /v1/kv/default/page.html", &[own], b"").expect(200);
        assert_eq!(page.body, script);
        assert_eq!(page.headers["content-type"], "text/plain; charset=utf-8");
        assert_eq!(page.headers["x-content-type-options"], "nosniff");
        assert!(page.headers["content-security-policy"].contains("sandbox"));
    }
}

#[test]
fn api_has_the_passwords_certificates_and_grants_of_the_gateway() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("passwords");
    password(&file, "add web --stdin", "correct:horse").exits(0);
    let address = SocketAddr::from(([127, 0, 0, 1], free_port(1)));
    let cluster = start(&[
        ("ANSER_LISTEN_API", &address.to_string()),
        ("ANSER_LISTEN_REDIS", "off"),
        ("ANSER_REDIS_PASSWORD_FILE", file.to_str().unwrap()),
        TLS[0],
        TLS[1],
    ]);
    cluster.cli("keyspace create other --grouped").exits(0);
    let open = |holder| Http(Secure::open_at(&cluster, address, holder).0);
    let login = basic("web:correct:horse");
    let mut http = open(None);
    http.put("kv/default/k", &[&login], b"v").expect(200);
    for path in ["kv/default/k", "kv/default", "kv/missing/k", "watch/default/k"] {
        assert!(
            http.get(path).expect(401).headers["www-authenticate"].starts_with("Basic"),
            "a login does not last"
        );
    }
    for wrong in [basic("web:wrong"), basic("nobody:correct:horse"), "Authorization: Bearer x".to_owned()] {
        http.put("kv/default/k", &[&wrong], b"").expect(401);
    }
    assert_eq!(open(Some("client")).get("kv/default/k").expect(200).body, b"v");
    assert_eq!(
        http_get(cluster.nodes[0].http, "/v1/kv/default/k").unwrap().0,
        404,
        "the console has no data"
    );
    http.call("GET /metrics", &[&login], b"").expect(404);

    let mut watch = open(None);
    watch.call("GET /v1/watch/other/k", &[&login], b"").expect(200);
    assert_eq!(watch.event().unwrap()["found"], false);
    cluster.cli("access grant web default read").exits(0);
    cluster.cli("put other/k secret").exits(0);
    assert_eq!(watch.event().unwrap()["status"], 403);
    assert_eq!(watch.event(), None);
    http.call("GET /v1/kv/default/k", &[&login], b"").expect(200);
    for line in [
        "PUT /v1/kv/default/k",
        "DELETE /v1/kv/default/k",
        "GET /v1/kv/other",
        "GET /v1/kv/other?group=g",
        "POST /v1/feed/other",
    ] {
        http.call(line, &[&login], b"").refused(403, "permission");
    }
    cluster.cli("access revoke web").exits(0);
    http.call("GET /v1/kv/default/k", &[&login], b"").expect(401);
    assert!(!cluster.nodes[0].log().contains("horse"));
}
