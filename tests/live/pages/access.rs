//! Authentication and authorization of the UI.

use crate::live::pages::TIMEOUT;
use crate::live::pages::alone::{after, page_with};
use crate::live::pages::plant::{self, OPERATOR, VIEWER};
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::rest::{Response, Rest};

fn call(rest: &Rest, method: &str, path: &str, headers: &[(&str, &str)], form: &str) -> Response {
    rest.raw(method, path, headers, form.as_bytes(), TIMEOUT).expect("it answers")
}

/// Logs in with `key` and returns the session cookie as a browser would send it.
fn log_in(rest: &Rest, key: &str) -> String {
    let response = call(rest, "POST", "/ui/login", &[], &format!("key={key}"));
    let cookie = response.header("set-cookie").unwrap_or_else(|| panic!("{response}"));
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure"), "{cookie}");
    cookie.split(';').next().unwrap_or_default().into()
}

#[needs(Mosquitto)]
#[test]
fn ui_enforces_roles_and_csrf_protection() {
    let cluster = plant::cluster(1, true);
    plant::deploy(&cluster, &plant::program(&cluster.broker, "int"));
    let rest = cluster.coordinator(0);
    let with_key = |key: &str| Rest { key: Some(key.into()), ..rest.clone() };
    let overview = page_with(&with_key(VIEWER), "/", &[">running<"]);
    let dlq_path = format!("/ui/pipelines/{}/dead-letters", after(&overview, "href=\"/ui/pipelines/"));
    plant::publish_unusable(&cluster.broker);
    let of_viewer = page_with(&with_key(VIEWER), &dlq_path, &["bad_field", "requires the operator role"]);
    assert!(!of_viewer.contains("Replay</button>"), "{of_viewer}");

    let [viewer, operator] = [VIEWER, OPERATOR].map(|key| log_in(&rest, key));
    let token = |cookie: &str| {
        after(&call(&rest, "GET", "/", &[("cookie", cookie)], "").body, "name=\"token\" value=\"").to_owned()
    };
    let of_viewer = token(&viewer);
    let of_operator = token(&operator);
    let own = format!("https://127.0.0.1:{}", rest.port);
    let other = "https://127.0.0.1:1";
    for (cookie, token, (header, value), status) in [
        ("", &*of_operator, ("origin", &*own), 401),
        (&viewer, &of_viewer, ("origin", &own), 403),
        (&operator, "", ("origin", &own), 403),
        (&operator, &of_viewer, ("origin", &own), 403),
        (&operator, &of_operator, ("origin", other), 403),
        (&operator, &of_operator, ("origin", "null"), 403),
        (&operator, &of_operator, ("sec-fetch-site", "same-site"), 403),
        (&operator, &of_operator, ("origin", &own), 303),
    ] {
        let response = call(
            &rest,
            "POST",
            &dlq_path,
            &[("cookie", cookie), (header, value)],
            &format!("token={token}&reason=bad_field"),
        );
        assert_eq!(response.status, status, "{cookie} {token} {header}: {value}: {response}");
    }
    page_with(&with_key(VIEWER), "/", &["could not process 2 events"]);

    assert_eq!(
        call(&rest, "GET", "/api/v1/overview", &[("cookie", &operator)], "").status,
        401,
        "a session is for pages alone"
    );
    assert_eq!(call(&rest, "POST", "/ui/login", &[("origin", other)], &format!("key={VIEWER}")).status, 403);
    assert_eq!(
        call(&rest, "POST", "/ui/logout", &[("cookie", &operator)], &format!("token={of_operator}")).status,
        303
    );
    let ended = call(&rest, "GET", &dlq_path, &[("cookie", &operator)], "");
    assert!(ended.status == 401 && !ended.body.contains("kitchen"), "{ended}");
    let changes = call(&rest, "GET", "/", &[("cookie", &operator), ("accept", "text/event-stream")], "");
    assert_eq!(changes.body, "event: reload\ndata: the page has ended\n\n");
    for (next, expected) in
        [(&*dlq_path, &*dlq_path), ("//other.example/", "/"), ("https://other.example/ui/", "/"), ("/ui/%0Aa", "/")]
    {
        let response = call(&rest, "POST", "/ui/login", &[], &format!("key={VIEWER}&next={next}"));
        assert_eq!(response.header("location"), Some(expected), "{next}");
    }
}

#[needs(Mosquitto)]
#[test]
fn error_pages_and_content_security_policy() {
    let cluster = Cluster::start(&Layout::raft(1, &[]));
    let rest = cluster.coordinator(0);
    page_with(&rest, "/", &["1 problem", "No worker is ready", "start one: rarog worker", "No login is required"]);
    for (path, status, text) in [
        ("/ui/pipelines?offset=18446744073709551615&filter=%3Cb%3E", 200, "value=\"&lt;b&gt;\""),
        ("/ui/connectors?offset=18446744073709551615", 200, "No pipeline has a connector"),
        ("/ui/pipelines?sort=colour", 400, "expected one of <code>in</code>"),
        ("/ui/tables?offset=-1", 400, "Invalid query string"),
        ("/ui/pipelines/nobody", 404, "no such pipeline"),
        ("/ui/nothing", 404, "no page /ui/nothing"),
        ("/ui/assets/live.js", 200, "EventSource"),
    ] {
        let response = rest.get(path).expect("it answers");
        assert!(response.status == status && response.body.contains(text), "{path}: {response}");
        let policy = response.header("content-security-policy").unwrap_or_default();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{path}: {policy}");
    }
    assert_eq!(rest.get("/nothing").expect("it answers").json()["error"], "there is no endpoint at /nothing");
    // Without API keys, an unknown host name is rejected to prevent DNS rebinding.
    let mut socket = std::net::TcpStream::connect(("127.0.0.1", rest.port)).expect("it listens");
    let rebound =
        rarog_testkit::rest::exchange(&mut socket, "other.example", "GET", "/", &[("sec-fetch-site", "none")], b"");
    assert!(rebound.is_ok_and(|response| response.status == 403 && response.body.contains("--cors-origins")));
}
