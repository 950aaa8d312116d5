//! Tests the image's health check without containers, using a child process in place of PID 1 and a stub `rarog` that
//! always reports an unreachable server.

use crate::cli::checkout;
use crate::cli::process::start;
use crate::cli::scratch::Scratch;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

#[test]
fn health_check_probes_only_servers() {
    let dockerfile = fs::read_to_string(checkout().join("docker/Dockerfile")).expect("it is there");
    let check = dockerfile.split_once("HEALTHCHECK").and_then(|(_, rest)| rest.split_once("CMD "));
    let check = check.and_then(|(_, rest)| rest.lines().next()).expect("there is a check");
    let scratch = Scratch::new("image");
    let silent = scratch.file("rarog", "#!/bin/sh\nexit 3\n");
    fs::set_permissions(silent, Permissions::from_mode(0o755)).expect("it is ours");
    let path = format!("{}:{}", scratch.path(""), std::env::var("PATH").expect("there is one"));
    let state = scratch.path("state");
    for (args, is_healthy) in [
        (vec!["run", "examples/hot.vpl", "--input", "-"], true),
        (vec!["worker", "--port", "0", "--state-dir", &state], false),
        (vec!["server", "--port", "0", "--state-dir", &state], false),
        (vec!["coordinator", "--port", "0", "--raft-data-dir", &state], false),
    ] {
        let args: Vec<String> = args.into_iter().map(String::from).collect();
        let mut child = start(checkout(), &args).expect("rarog starts");
        let check = check.replace("/proc/1/", &format!("/proc/{}/", child.id()));
        let status = Command::new("/bin/sh").args(["-c", &check]).env("PATH", &path).status();
        child.kill().and_then(|()| child.wait()).expect("it was started");
        assert_eq!(status.expect("there is a shell").success(), is_healthy, "{args:?}: {check}");
    }
}
