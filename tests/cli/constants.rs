//! Constants that are set from outside of a program.

use crate::cli::cluster::Cluster;
use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};

const HOT: &str = "import \"limits.vpl\"\nconst NOTE = \"hot\"\nevent R: v: int\n\
                   stream Hot = R .where(v > LIMIT) .emit(v, note: NOTE)\n";
const LIMITS: &str = "const LIMIT = 50\n";

#[test]
fn run_sets_constants_of_programs_and_imports() {
    let scratch = Scratch::new("constants");
    scratch.file("limits.vpl", LIMITS);
    let hot = scratch.file("hot.vpl", HOT);
    let other = scratch.file("other.vpl", "event R: v: int\nstream Other = R .where(v < 0) .emit(v)\n");
    let input = scratch.file("in.jsonl", "{\"v\":40}\n{\"v\":20}\n");
    let run = |options: &[&str]| rarog(&[&["run", &hot, &other, "--input", &input], options].concat());
    assert_eq!(run(&[]).exits(0).stdout, "");
    let note = "a\" + \"b=c";
    let output = run(&["--set", "LIMIT=30", "--set", &format!("NOTE={note}")]).exits(0).stdout;
    assert_eq!(serde_json::from_str::<Value>(&output).expect("one result")["data"], json!({"v": 40, "note": note}));
    assert!(run(&["--set", "LIMT=30"]).exits(2).stderr.contains("did you mean LIMIT?"));
    let refused = run(&["--set", "LIMIT=10 + 20"]).exits(1).stderr;
    assert!(refused.contains("cannot set LIMIT") && refused.contains("limits.vpl"), "{refused}");
}

#[test]
fn deployed_programs_have_the_values() {
    let cluster = Cluster::start("constants", 1);
    let rest = Rest::at(cluster.url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("it has a port"));
    let source = |group: &str| {
        let view = rest.get(&format!("/api/v1/cluster/pipeline-groups/{group}")).expect("it answers").json();
        view["sources"].as_object().and_then(|sources| sources.values().next()?.as_str()).expect("a source").to_owned()
    };
    let project = Scratch::new("project");
    project.file("limits.vpl", LIMITS);
    project.file("hot.vpl", HOT);
    let settings =
        "name = \"g\"\n[constants]\nLIMIT = 30\nNOTE = \"group\"\n[pipelines.hot.constants]\nNOTE = \"own\"\n";
    project.file("group.toml", settings);
    let folder = project.path("");
    cluster.rarog(&["apply", &folder]).exits(0);
    assert!(source("g").contains("const LIMIT = 30") && source("g").contains("const NOTE = \"own\""));
    cluster.rarog(&["diff", &folder]).exits(0);
    assert!(cluster.rarog(&["diff", &folder, "--set", "LIMIT=31"]).exits(1).stdout.contains("+const LIMIT = 31"));
    project.file("group.toml", settings.replace("LIMIT", "LIMT"));
    assert!(rarog(&["check", &folder]).exits(2).stderr.contains("there is no constant LIMT"));

    let post = |constants: Value| {
        let source = "const WAIT = 1m\nstream S = R .window(WAIT) .aggregate(n: count()) .emit(n)";
        let group = json!({"name": "rest", "pipelines": [{"name": "p", "source": source, "constants": constants}]});
        rest.post("/api/v1/cluster/pipeline-groups", &group).expect("it answers")
    };
    for (constants, cause) in [(json!({"WAIT": 5}), "its type, duration"), (json!({"W": "5m"}), "no constant W")] {
        let response = post(constants);
        assert!(response.status == 400 && response.body.contains(cause), "{response}");
    }
    assert_eq!(post(json!({"WAIT": "5m"})).status, 201);
    assert!(source("rest").starts_with("const WAIT = 5m\n"));
}
