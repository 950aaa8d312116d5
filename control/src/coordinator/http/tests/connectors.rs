//! Tests for connector storage, validation and redaction.

use super::*;
use rarog_model::spec::ConnectorSpec;
use serde_json::json;

#[tokio::test]
async fn create_is_idempotent() {
    let cluster = Cluster::with_workers(0);
    let first = cluster.post("/connectors", broker()).await;
    assert_eq!(first.status, 201, "{first:?}");
    assert_eq!(first.body["params"], json!({"host": "broker", "port": "1883", "password": "***"}));
    assert_eq!(cluster.post("/connectors", broker()).await.status, 200);
    let mut other = broker();
    other["params"]["host"] = json!("elsewhere");
    let refused = cluster.post("/connectors", other.clone()).await;
    assert_eq!((refused.status, &refused.body["code"]), (409, &json!("already_exists")));
    assert_eq!(cluster.get("/connectors/mqtt_1").await.body["params"]["host"], "broker");
    assert_eq!(cluster.call("PUT", "/connectors/mqtt_1", Some(other)).await.status, 200);
    let stored = cluster.state().connectors["mqtt_1"].clone();
    assert_eq!((stored.spec.params["host"].as_str(), stored.revision), ("elsewhere", 2));
}

#[tokio::test]
async fn update_keeps_redacted_secrets() {
    let cluster = Cluster::with_workers(0);
    cluster.post("/connectors", broker()).await;
    let mut shown = cluster.get("/connectors/mqtt_1").await.body;
    shown["params"]["username"] = json!("line 1");
    assert_eq!(cluster.call("PUT", "/connectors/mqtt_1", Some(shown.clone())).await.status, 200);
    let params = |cluster: &Cluster| cluster.state().connectors["mqtt_1"].spec.params.clone();
    assert_eq!((params(&cluster)["password"].as_str(), params(&cluster)["username"].as_str()), ("hush-hush", "line 1"));
    let before = params(&cluster);
    for (name, value) in [
        ("host", json!("elsewhere")),
        ("port", json!("1884")),
        ("port", Value::Null),
        ("brokers", json!("elsewhere")),
        ("servers", json!("elsewhere")),
    ] {
        let mut other = shown.clone();
        other["params"][name] = value.clone();
        other["params"].as_object_mut().expect("an object").retain(|_, value| !value.is_null());
        let refused = cluster.call("PUT", "/connectors/mqtt_1", Some(other.clone())).await;
        assert_eq!((refused.status, &refused.body["code"]), (400, &json!("connector_validation")), "{name}: {value}");
        assert!(refused.text.contains("password is redacted"), "{}", refused.text);
        assert_eq!(params(&cluster), before);
        other["params"]["password"] = json!("hush-hush");
        let given = cluster.call("PUT", "/connectors/mqtt_1", Some(other)).await;
        assert_eq!(given.status, 200, "an explicit password allows a new server: {given:?}");
        assert_eq!(
            cluster
                .call("PUT", "/connectors/mqtt_1", Some(json!({"connector_type": "mqtt", "params": before})))
                .await
                .status,
            200
        );
    }
}

#[test]
fn webhook_headers_and_paths_are_redacted() {
    let params =
        [("headers", "Authorization: Bearer S"), ("url", "https://u:S@hooks.example/S?key=S"), ("method", "PUT")];
    let spec = ConnectorSpec {
        name: "hook".into(),
        connector_type: "http".into(),
        params: params.map(|(name, value)| (name.into(), value.into())).into(),
        description: None,
    };
    let shown = spec.redacted().params;
    assert_eq!([&shown["headers"], &shown["url"], &shown["method"]], ["***", "https://***@hooks.example/***", "PUT"]);
}

#[test]
fn proxy_logins_are_redacted() {
    for name in ["proxy", "registry_proxy"] {
        let params = [(name.into(), "http://u:hush@p:3128".into())].into();
        let spec = ConnectorSpec { name: "c".into(), connector_type: "http".into(), params, description: None };
        assert_eq!(spec.redacted().params[name], "http://***@p:3128");
        let program = format!("const LOGIN = \"u:hush\"\nconnector c = http({name}: \"http://\" + LOGIN + \"@p\")");
        assert!(!rarog_model::redaction::program(&program).contains("hush"));
    }
}

#[tokio::test]
async fn program_secrets_require_operator_role() {
    let keys = r#"{"keys":[{"key":"v","role":"viewer"},{"key":"o","role":"operator"},{"key":"a","role":"admin"}]}"#;
    let keys = ApiKeys::none().with_json(keys).expect("the input is valid");
    let cluster = Cluster::new(1, |rest| rest.keys = keys);
    let send = async |method: &str, path: &str, key: &str, body: Option<Value>| {
        let mut request = request(method, path, body);
        request.headers_mut().insert("x-api-key", key.parse().expect("a valid header value"));
        cluster.send(request).await
    };
    let source =
        format!("connector own = mqtt(host: \"h\", password: \"hush-hush\")\n{}", PROGRAM.replace("mqtt_1", "own"));
    let group = json!({"name": "g", "pipelines": [{"name": "p", "source": source}]});
    let deployed = send("POST", "/pipeline-groups", "o", Some(group)).await;
    assert_eq!(deployed.status, 201, "{deployed:?}");
    for path in ["/pipeline-groups", "/pipeline-groups/g"] {
        for (key, sees) in [("v", false), ("o", true), ("a", true)] {
            let shown = send("GET", path, key, None).await;
            assert_eq!((shown.status, shown.text.contains("hush-hush")), (200, sees), "{path} with {key}");
            assert!(shown.text.contains("password: "), "the rest of the program is there: {}", shown.text);
        }
    }
}

#[tokio::test]
async fn invalid_connectors_are_rejected() {
    let cluster = Cluster::with_workers(0);
    let with = |name: &str, kind: &str, params: Value| json!({"name": name, "connector_type": kind, "params": params});
    let host = || json!({"host": "h"});
    for (body, expected) in [
        (with("1a", "mqtt", host()), "a letter or _"),
        (with("", "mqtt", host()), "a letter or _"),
        (with("a-b", "mqtt", host()), "a letter or _"),
        (with(&"a".repeat(129), "mqtt", host()), "the limit is 128"),
        (with("a", "mqtt", json!({})), "mqtt needs host"),
        (with("a", "mqtt", json!({"host": "h", "port": "many"})), "port takes a positive integer"),
        (with("a", "mqtt", json!({"host": "h".repeat(4097)})), "the limit is 4096"),
        (with("a", "amqp", json!({"url": "r"})), "amqp is not supported yet"),
        (with("a", "mqtt", json!({"host": "h", "hosst": "h"})), "no parameter hosst"),
        (with("a", "mqtt", json!({"host": "h", "mqtt://u:hush@h": "h"})), "no parameter mqtt://***@h"),
    ] {
        let answer = cluster.post("/connectors", body.clone()).await;
        assert_eq!((answer.status, &answer.body["code"]), (400, &json!("connector_validation")), "{body}: {answer:?}");
        assert!(answer.text.contains(expected), "{} lacks {expected}", answer.text);
    }
    let number = json!({"name": "a", "connector_type": "mqtt", "params": {"host": "h", "port": 1883}});
    assert_eq!(cluster.post("/connectors", number).await.status, 400, "parameters are texts");
    assert!(cluster.state().connectors.is_empty());
}

#[tokio::test]
async fn lists_and_deletes_connectors() {
    let cluster = Cluster::with_workers(1);
    let id = cluster.deploy("g").await;
    let list = cluster.get("/connectors?limit=1").await.body;
    assert_eq!((&list["total"], list["connectors"][0]["name"].as_str()), (&json!(1), Some("mqtt_1")));
    let used = cluster.call("DELETE", "/connectors/mqtt_1", None).await;
    assert_eq!((used.status, &used.body["code"]), (409, &json!("in_use")));
    assert!(used.text.contains("used by g"), "{}", used.text);
    cluster.call("DELETE", &format!("/pipeline-groups/{id}"), None).await;
    assert_eq!(cluster.call("DELETE", "/connectors/mqtt_1", None).await.body, json!({"deleted": true}));
    for (method, body) in [("GET", None), ("DELETE", None), ("PUT", Some(broker()))] {
        let gone = cluster.call(method, "/connectors/mqtt_1", body).await;
        assert_eq!((gone.status, &gone.body["code"]), (404, &json!("connector_not_found")), "{method}");
    }
}
