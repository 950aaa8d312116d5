//! Exporting a checkpoint and restoring it into the same or a different pipeline.

use crate::cli::cluster::Cluster;
use crate::cli::disk::UNUSABLE;
use crate::cli::looks::until;

/// Two pipelines with state that have no operator in common.
const PROGRAMS: [(&str, &str); 2] = [("sums", "n: count()"), ("highs", "high: max(temperature)")];

#[test]
fn restore_rejects_foreign_checkpoint() {
    let cluster = Cluster::start("states", 1);
    let text = |aggregate: &str| {
        format!(
            "event Reading:\n    sensor_id: str\n    temperature: float\n\nconnector load = generator(rate: 10)\n\
             stream Out = Reading\n    .from(load)\n    .partition_by(sensor_id)\n    .window(1h)\n    .aggregate({aggregate})\n"
        )
    };
    for (name, aggregate) in PROGRAMS {
        let program = cluster.scratch.file(&format!("{name}.vpl"), text(aggregate));
        cluster.rarog(&["apply", &program, "--wait"]).exits(0);
    }
    let file = cluster.scratch.path("sums.checkpoint");
    cluster.rarog(&["checkpoint", "sums", "-o", &file]).exits(0);
    let back = cluster.rarog(&["restore", "sums", &file]).exits(0).stdout;
    let lines: Vec<&str> = back.lines().collect();
    assert!(lines.len() == 2 && lines[0].ends_with(&format!("resumes from {file}")), "{back}");
    assert!(lines[1].starts_with("  kept: stream Out: ") && lines[1].contains("count()"), "{back}");
    let other = ["restore", "highs", &file];
    cluster.rarog(&other).exits(4).stderr_has(&["nothing has changed", "another one", "max(temperature)", "--force"]);
    let forced = cluster.rarog(&[&other[..], &["--force"]].concat()).exits(0).stdout;
    assert!(forced.contains("\n  new, starts without state: stream Out: "), "{forced}");
    assert!(forced.contains("\n  dropped with its state: stream Out: "), "{forced}");
}

#[cfg(unix)]
#[test]
fn cluster_state_is_owner_only() {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;

    let cluster = Cluster::start("private", 1);
    let program = "event E:\n    v: int\nstream S = E\n    .where(v > 0)\n";
    let program = cluster.scratch.file("p.vpl", program);
    cluster.rarog(&["apply", &program, "--wait"]).exits(0);
    let unusable = cluster.scratch.file("unusable.vpl", UNUSABLE);
    cluster.rarog(&["apply", &unusable, "--wait"]).exits(0);
    until(|| match cluster.rarog(&["dlq", "ls", "unusable"]).stdout {
        letters if letters.contains("REASON") => Ok(()),
        letters => Err(letters),
    });
    let mut seen: Vec<PathBuf> = ["coordinator", "worker-1"].map(|name| cluster.scratch.path(name).into()).into();
    let mut next = 0;
    while let Some(path) = seen.get(next).cloned() {
        next += 1;
        // Temporary files may have disappeared since the listing.
        let Ok(metadata) = fs::metadata(&path) else { continue };
        let expected = if metadata.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(metadata.permissions().mode() & 0o777, expected, "{}", path.display());
        if metadata.is_dir() {
            seen.extend(fs::read_dir(&path).expect("it is ours").map(|entry| entry.expect("it is there").path()));
        }
    }
    let is_dead_letter_file = |path: &PathBuf| path.is_file() && path.to_string_lossy().contains("dead-letters");
    assert!(seen.len() > 6 && seen.iter().any(is_dead_letter_file), "{seen:?}");
}
