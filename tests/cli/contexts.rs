//! Tests of contexts, which select the target cluster. They need no cluster.

use crate::cli::checkout;
use crate::cli::process::Finished;
use crate::cli::scratch::Scratch;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

/// Runs `rarog` with a private contexts file and the given environment variables.
pub fn rarog(scratch: &Scratch, args: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
    command.args(args).current_dir(checkout()).stdin(Stdio::null()).env_remove("RAROG_COORDINATOR");
    command.env("RAROG_CONTEXTS", scratch.path("settings/contexts.json")).envs(variables.iter().copied());
    let output = command.output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("it is a text");
    Finished { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

#[test]
fn context_set_use_and_remove() {
    let scratch = Scratch::new("contexts");
    let context = |args: &[&str]| rarog(&scratch, &[&["context"], args].concat(), &[]);
    context(&["set", "plant"]).exits(2).stderr_has(&["--coordinator"]);
    context(&["set", "plant", "--coordinator", "http://127.0.0.1:1,http://127.0.0.1:2", "--api-key", "hush"]).exits(0);
    context(&["set", "test", "--coordinator", "http://127.0.0.1:3"]).exits(0);
    let list = context(&[]).exits(0).stdout;
    assert!(list.contains("*  plant") && list.contains("test") && !list.contains("hush"), "{list}");
    assert_eq!(context(&["ls"]).stdout, list);
    let file = fs::metadata(scratch.path("settings/contexts.json")).expect("it was written");
    assert_eq!(file.permissions().mode() & 0o777, 0o600, "it holds a key");
    context(&["use", "tset"]).exits(1).stderr_has(&["did you mean test?"]);
    context(&["use", "test"]).exits(0);
    let json = context(&["ls", "--json"]).exits(0).stdout;
    let json: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(json["schema"], "rarog.contexts/1");
    assert_eq!((&json["contexts"][1]["name"], &json["contexts"][1]["in_use"]), (&"test".into(), &true.into()));
    context(&["rm", "test"]).exits(0);
    assert!(!context(&[]).stdout.contains('*'));
    fs::write(scratch.path("settings/contexts.json"), "{").expect("it can be written");
    context(&[]).exits(2).stderr_has(&["contexts.json", "repair it"]);
}

#[test]
fn precedence_is_flags_then_env_then_context() {
    let scratch = Scratch::new("precedence");
    for (name, port) in [("a", "1"), ("b", "2")] {
        rarog(&scratch, &["context", "set", name, "--coordinator", &format!("http://127.0.0.1:{port}")], &[]).exits(0);
    }
    let variables = [("RAROG_COORDINATOR", "http://127.0.0.1:3")];
    for (args, variables, port) in [
        (&["ls"][..], &[][..], 1),
        (&["ls"], &[("RAROG_CONTEXT", "b")], 2),
        (&["ls"], &variables, 3),
        (&["ls", "--context", "b"], &variables, 2),
        (&["ls", "--coordinator", "http://127.0.0.1:4"], &variables, 4),
        (&["ls", "--server", "http://127.0.0.1:5"], &variables, 5),
    ] {
        // Nothing listens on the port, so the error message shows the URL.
        rarog(&scratch, args, variables).exits(3).stderr_has(&[&format!("http://127.0.0.1:{port}/")]);
    }
    rarog(&scratch, &["ls", "--context", "c"], &[]).exits(1).stderr_has(&["there is no context c"]);
    rarog(&scratch, &["ls", "--server", "http://x", "--context", "a"], &[]).exits(2);
}
