//! Tests for endpoint sharing, source numbering and invalid endpoints.

use super::*;
use rarog_connectors::access::AccessPolicy;
use rarog_connectors::mqtt::{PublishOptions, Qos};
use rarog_plan::plan::{Connector, Input, Node, Subscription};
use rarog_plan::span::Span;
use rarog_plan::value::Value;

fn pairs(list: &[(&str, &str)]) -> Vec<(Arc<str>, Value)> {
    list.iter().map(|(name, value)| ((*name).into(), Value::Str((*value).into()))).collect()
}

fn connector(name: &str, kind: &str, params: &[(&str, &str)]) -> Connector {
    Connector { name: name.into(), kind: kind.into(), params: pairs(params) }
}

fn from(event: &str, connector: u32, params: &[(&str, &str)]) -> Subscription {
    Subscription { connector, event: event.into(), params: pairs(params), ..Subscription::default() }
}

fn send(connector: u32, params: &[(&str, &str)]) -> Node {
    let op = Op::Send { connector, params: pairs(params), topic: vec![], output: true, payload: Box::default() };
    Node { op, inputs: vec![], layout: 0, stream: 0, span: Span::default() }
}

/// A node that needs source clocks.
fn clocked() -> Node {
    Node {
        op: Op::Distinct { by: vec![], within: Some(1), per_window: false, corrected: None, forgets: false, keys: 0 },
        ..send(0, &[])
    }
}

fn broker() -> Connector {
    connector("broker", "mqtt", &[("host", "h"), ("port", "1999")])
}

fn wired(plan: &Plan) -> Wiring {
    wire(&ClientIdentity::of_run("run"), &Secrets::of_run(), plan).expect("it can be wired")
}

fn numbers(end: &SourceEndpoint) -> Vec<u32> {
    end.routes.iter().map(|route| route.source).collect()
}

#[test]
fn subscriptions_share_connections_and_sources() {
    let input = |of: &[u32]| Input { event: "E".into(), subscriptions: of.to_vec(), ..Input::default() };
    let long = Subscription { idle: Some(60_000_000_000), ..from("B", 0, &[("topic", "a")]) };
    let plan = Plan {
        connectors: vec![broker()],
        subscriptions: vec![
            from("A", 0, &[("topic", "a"), ("qos", "0")]),
            long,
            from("C", 0, &[("topic", "c/#")]),
            from("D", 0, &[("client_id", "mine")]),
        ],
        inputs: vec![input(&[0]), input(&[1]), input(&[0, 1, 2]), input(&[3])],
        nodes: vec![send(0, &[]), send(0, &[("topic", "out"), ("qos", "0"), ("retain", "true")]), clocked()],
        ..Plan::default()
    };
    let wiring = wired(&plan);
    assert_eq!(wiring.client_ids(), ["rarog-run-broker-src", "mine-rarog-run-broker-src"]);
    assert_eq!((numbers(&wiring.sources[0]), numbers(&wiring.sources[1])), (vec![0, 1], vec![2]));
    assert_eq!(
        wiring.position_names(),
        ["rarog-run-broker-src a", "rarog-run-broker-src c/#", "mine-rarog-run-broker-src varpulis/events/#"]
    );
    let session = wiring.sources[0].setup.session().expect("a broker has sessions");
    assert_eq!(session.filters, ["a", "c/#"]);
    let named: Vec<_> = wiring.plan.inputs.iter().map(|input| input.subscriptions.clone()).collect();
    assert_eq!(named, [vec![0], vec![0], vec![0, 1], vec![2]]);
    assert_eq!(wiring.idle, [Duration::from_secs(60), DEFAULT_IDLE, DEFAULT_IDLE]);
    assert_eq!((wiring.sinks.len(), wiring.warnings.len()), (1, 2));
    let sending: Vec<_> = wiring.sending.iter().flatten().map(|sending| &sending.destination).collect();
    assert_eq!(
        (&*sending[0].topic, sending[0].options.into()),
        ("broker-output", PublishOptions { qos: Qos::AtLeastOnce, retain: false })
    );
    assert_eq!(
        (&*sending[1].topic, sending[1].options.into()),
        ("out", PublishOptions { qos: Qos::AtMostOnce, retain: true })
    );
}

#[test]
fn routes_are_joined_without_source_clocks() {
    let subscriptions = ["a/#", "a/b", "c", "a/+/x"].map(|topic| from("A", 0, &[("topic", topic)]));
    let plan = Plan { connectors: vec![broker()], subscriptions: subscriptions.into(), ..Plan::default() };
    let wiring = wired(&plan);
    assert_eq!((numbers(&wiring.sources[0]), wiring.idle.len()), (vec![0; 4], 4));
}

#[test]
fn endpoints_keep_program_order() {
    let plan = Plan {
        connectors: vec![
            connector("f", "file", &[("path", "x.evt")]),
            connector("g", "generator", &[("rate", "5"), ("count", "7")]),
            connector("c", "console", &[]),
        ],
        subscriptions: vec![from("A", 0, &[]), from("B", 1, &[]), from("C", 0, &[]), from("D", 0, &[("path", "y")])],
        nodes: vec![send(2, &[]), send(0, &[("path", "out.jsonl")]), clocked()],
        ..Plan::default()
    };
    let wiring = wired(&plan);
    let kinds: Vec<_> = wiring.sources.iter().map(|end| end.name.kind).collect();
    assert_eq!((&kinds[..], wiring.idle.len()), (&["file", "generator", "file"][..], 3));
    assert_eq!(wiring.position_names(), ["x.evt", "generator 1", "y"]);
    assert_eq!(wiring.sinks.iter().map(|end| end.name.kind).collect::<Vec<_>>(), ["console", "file"]);
    assert!(wiring.sinks[1].setup.file().is_some_and(|path| path.ends_with("out.jsonl")));
}

#[test]
fn http_endpoints_share_servers_and_sinks() {
    let alert = |url: &str| Node {
        op: Op::Alert { webhook: Some(url.into()), params: vec![], message: vec![], payload: Box::default() },
        ..send(0, &[])
    };
    let mut plan = Plan {
        connectors: vec![connector("h", "http", &[("url", "http://s/"), ("port", "8080")])],
        subscriptions: vec![from("A", 0, &[]), from("B", 0, &[("path", "b")]), from("C", 0, &[])],
        nodes: vec![
            send(0, &[]),
            send(0, &[("path", "x")]),
            send(0, &[]),
            alert("http://s/"),
            alert("http://s/"),
            clocked(),
        ],
        ..Plan::default()
    };
    let wiring = wired(&plan);
    assert_eq!((wiring.sources.len(), numbers(&wiring.sources[0])), (1, vec![0, 1]));
    let sinks: Vec<_> = wiring.sending.iter().flatten().map(|sending| sending.sink).collect();
    assert_eq!(sinks, [0, 1, 0, 2, 2], "alerts stop retrying sooner than records");
    plan.connectors.push(connector("i", "http", &[("port", "8080"), ("token", "t")]));
    plan.subscriptions.push(from("D", 1, &[]));
    assert!(
        wire(&ClientIdentity::of_run("run"), &Secrets::of_run(), &plan)
            .is_err_and(|error| error.to_string().contains("8080"))
    );
}

#[test]
fn variables_are_resolved_only_for_endpoints() {
    // `PATH` is always set, but it is not a valid host name.
    let params = [("host", "h"), ("client_id", "${PATH}"), ("password", "a${b c}")];
    let plan = Plan {
        connectors: vec![
            connector("broker", "mqtt", &params),
            connector("unused", "mqtt", &[("host", "${NONE_SUCH}")]),
        ],
        nodes: vec![send(0, &[("topic", "a/$${PATH}")])],
        ..Plan::default()
    };
    let wiring = wired(&plan);
    assert_eq!(wiring.plan.connectors, plan.connectors);
    let session = wiring.sinks[0].setup.sessions().remove(0);
    assert!(!session.client_id.contains("PATH"), "{}", session.client_id);
    let output = wiring.sending[0].as_ref().expect("it sends");
    assert_eq!(&*output.destination.topic, "a/${PATH}");
    assert!(wiring.warnings.iter().any(|warning| warning.contains("password contains `${`")), "{:?}", wiring.warnings);
}

#[test]
fn invalid_endpoints_are_reported() {
    let refused = |connector: Connector, params: &[(&str, &str)]| {
        let mut plan = Plan { connectors: vec![connector], ..Plan::default() };
        plan.nodes = vec![send(0, params)];
        wire(&ClientIdentity::of_run("run"), &Secrets::of_run(), &plan).expect_err("it cannot be opened").to_string()
    };
    for (error, part) in [
        (refused(connector("c", "mqtt", &[]), &[]), "host"),
        (refused(connector("c", "mqtt", &[("url", "mqtts://h"), ("tls", "false")]), &[]), "mqtts:// of h:8883"),
        (
            refused(connector("c", "mqtt", &[("host", "h"), ("tls", "false"), ("ca_file", "f")]), &[]),
            "ca_file requires",
        ),
        (refused(connector("c", "mqtt", &[("host", "h"), ("cert_file", "f")]), &[]), "key_file"),
        (refused(connector("c", "mqtt", &[("host", "h"), ("protocol", "3.1")]), &[]), "5 or 3.1.1"),
        (refused(connector("c", "mqtt", &[("url", "http://h")]), &[]), "scheme"),
        (refused(broker(), &[("topic", "a/#")]), "wildcards"),
        (refused(broker(), &[("qos", "3")]), "qos"),
        (refused(connector("c", "http", &[]), &[]), "url"),
        (refused(connector("c", "generator", &[]), &[]), "generator"),
        (refused(connector("c", "file", &[]), &[]), "path"),
        (refused(connector("c", "carrier-pigeon", &[]), &[]), "carrier-pigeon"),
    ] {
        assert!(error.contains("connector") && error.contains(part), "{error}");
    }
}

#[test]
fn access_policy_covers_all_resources() {
    let certificates = [("host", "b"), ("ca_file", "/ca"), ("cert_file", "/cert"), ("key_file", "/key")];
    let alert =
        Op::Alert { webhook: Some("https://hook/x".into()), params: vec![], message: vec![], payload: Box::default() };
    let plan = Plan {
        connectors: vec![
            connector("broker", "mqtt", &certificates),
            connector("web", "http", &[("url", "http://[::1]:81/"), ("port", "8080")]),
            connector("wire", "tcp", &[("port", "8081"), ("host", "w")]),
            connector("disk", "file", &[("path", "/in")]),
            connector("screen", "console", &[]),
        ],
        subscriptions: (0..4).map(|connector| from("A", connector, &[])).collect(),
        nodes: [vec![Node { op: alert, ..send(0, &[]) }], (0..5).map(|connector| send(connector, &[])).collect()]
            .concat(),
        ..Plan::default()
    };
    assert_eq!(wired(&plan).restrict(&AccessPolicy::default()), Ok(()));
    let none = ["none".to_owned()];
    let policy = AccessPolicy::new(&["none".into()], &none, &none).expect("the read succeeds");
    let refusal = wired(&plan).restrict(&policy).expect_err("nothing is allowed").to_string();
    let refusals = refusal.split("; ").map(|refusal| refusal.split(" is not allowed").next().unwrap_or_default());
    assert_eq!(
        refusals.collect::<Vec<_>>(),
        [
            "connector broker: connecting to b:8883",
            "connector broker: the file /ca",
            "connector broker: the file /key",
            "connector broker: the file /cert",
            "connector web: listening on port 8080",
            "connector wire: listening on port 8081",
            "connector disk: the file /in",
            ".alert: connecting to hook:443",
            "connector web: connecting to [::1]:81",
            "connector wire: connecting to w:8081",
        ]
    );
}

#[test]
fn access_policy_checks_resolved_variables() {
    let plan = Plan {
        connectors: vec![connector("disk", "file", &[("path", "/${PATH}")])],
        nodes: vec![send(0, &[])],
        ..Plan::default()
    };
    let policy = AccessPolicy::new(&["none".into()], &[], &[]).expect("the read succeeds");
    let refusal = wired(&plan).restrict(&policy).expect_err("nothing is allowed").to_string();
    let path = std::env::var("PATH").expect("every test process has one");
    assert!(refusal.contains(&format!("the file /{path} is not allowed")), "{refusal}");
}
