//! Static checks of the compose files, e.g. that the shared API key reaches every process that needs it.

use crate::cli::checkout;
use std::fs;

/// Returns line `at` and the lines indented below it.
fn block<'t>(lines: &'t [&'t str], at: usize) -> &'t [&'t str] {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_below = |line: &&&str| line.trim().is_empty() || indent(line) > indent(lines[at]);
    &lines[at..=at + lines[at + 1..].iter().take_while(is_below).count()]
}

/// Returns whether the line has a YAML alias of one of `anchors`.
fn has_alias(line: &str, anchors: &[&str]) -> bool {
    let mut aliases = line.split('*').skip(1);
    aliases.any(|rest| anchors.iter().any(|anchor| rest.split([',', ' ']).next() == Some(anchor)))
}

#[test]
fn servers_and_clients_get_api_key() {
    for (file, processes) in [("compose.yaml", 4), ("compose.cluster.yaml", 7)] {
        let text = fs::read_to_string(checkout().join("docker").join(file)).expect("it is there");
        let lines: Vec<&str> = text.lines().collect();
        let blocks: Vec<&[&str]> = (0..lines.len()).map(|at| block(&lines, at)).collect();
        // Anchors of the blocks that contain the key, directly or through an alias.
        let mut with_key = Vec::new();
        for part in &blocks {
            let Some((_, anchor)) = part[0].split_once(": &") else { continue };
            if part.iter().any(|line| line.trim() == "RAROG_API_KEY:" || has_alias(line, &with_key)) {
                with_key.push(anchor);
            }
        }
        let runs = |line: &&str| {
            let command = line.trim().strip_prefix("command: [");
            command.is_some_and(|it| ["coordinator", "worker", "deploy"].iter().any(|name| it.starts_with(name)))
        };
        let is_service = |part: &&&[&str]| part[0].starts_with("  ") && !part[0].starts_with("   ");
        let services: Vec<_> = blocks.iter().filter(is_service).filter(|part| part.iter().any(runs)).collect();
        assert_eq!(services.len(), processes, "{file}");
        for service in services {
            let environment = service.iter().find(|line| line.trim().starts_with("environment:"));
            assert!(environment.is_some_and(|line| has_alias(line, &with_key)), "{file}: {}", service.join("\n"));
        }
    }
}

#[test]
fn workers_have_allowlists() {
    for (file, workers) in [("compose.yaml", 2), ("compose.cluster.yaml", 4)] {
        let text = fs::read_to_string(checkout().join("docker").join(file)).expect("it is there");
        let lines: Vec<&str> = text.lines().collect();
        let limits = |part: &[&str]| {
            let has = |name: &str| {
                let value = part.iter().find_map(|line| line.trim().strip_prefix(&format!("{name}: \"${{{name}:-")));
                value.is_some_and(|default| !default.starts_with('}'))
            };
            ["RAROG_ALLOW_HOSTS", "RAROG_ALLOW_FILES", "RAROG_ALLOW_LISTEN"].into_iter().all(has)
        };
        let blocks: Vec<&[&str]> = (0..lines.len()).map(|at| block(&lines, at)).collect();
        let anchored = blocks.iter().filter(|part| limits(part)).filter_map(|part| part[0].split_once(": &"));
        let anchors: Vec<&str> = anchored.map(|(_, anchor)| anchor).collect();
        let is_service = |part: &&&[&str]| part[0].starts_with("  ") && !part[0].starts_with("   ");
        let runs_worker = |part: &&&[&str]| part.iter().any(|line| line.trim().starts_with("command: [worker"));
        let services: Vec<_> = blocks.iter().filter(is_service).filter(runs_worker).collect();
        assert_eq!(services.len(), workers, "{file}");
        for service in services {
            let environment = service.iter().find(|line| line.trim().starts_with("environment:"));
            assert!(environment.is_some_and(|line| has_alias(line, &anchors)), "{file}: {}", service.join("\n"));
        }
    }
    let packaged = fs::read_to_string(checkout().join("packaging/debian/rarog.toml")).expect("it is there");
    assert!(packaged.lines().any(|line| line.starts_with("allow-files = [\"/")), "{packaged}");
}

#[test]
fn broker_settings_match_pinned_image() {
    let read = |file: &str| fs::read_to_string(checkout().join("docker").join(file)).expect("it is there");
    let settings = read("mosquitto.conf");
    let inflight = settings.lines().find_map(|line| line.strip_prefix("max_inflight_messages "));
    let inflight: u32 = inflight.expect("the setting is present").trim().parse().expect("it is a number");
    assert!((1..65_535).contains(&inflight), "mosquitto 2.1 logs a warning for each message without a limit");
    for file in ["compose.yaml", "compose.cluster.yaml", "../tests/e2e/services.yaml"] {
        let text = read(file);
        let images: Vec<&str> =
            text.lines().filter_map(|line| line.split_once("eclipse-mosquitto:")).map(|it| it.1).collect();
        let is_version =
            |image: &str| image.split('.').filter(|part| part.starts_with(|c: char| c.is_ascii_digit())).count() > 2;
        assert!(!images.is_empty() && images.iter().all(|image| is_version(image)), "{file}: {images:?}");
    }
}

#[test]
fn docs_list_settings_for_each_broker() {
    let page = fs::read_to_string(checkout().join("docs/operate/mqtt-brokers.md")).expect("it is there");
    let rows: Vec<Vec<&str>> = page.lines().map(|line| line.split('|').map(str::trim).collect()).collect();
    for broker in ["mosquitto", "EMQX", "HiveMQ", "VerneMQ", "AWS IoT Core", "Azure Event Grid"] {
        let row = rows.iter().find(|row| row.get(1) == Some(&broker));
        assert!(row.is_some_and(|row| row.len() == 5 && !row[2].is_empty() && !row[3].is_empty()), "{broker}");
    }
}
