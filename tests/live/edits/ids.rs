//! Different outputs have different ids, and a repeat keeps its id through an edit.

use super::group::{Outputs, mqtt_connector};
use crate::live::directory::{Directory, stop};
use rarog_testkit::Broker;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;

const EQUAL_ORDERS: usize = 20;

/// Runs streams on a file, and returns the ids of `count` outputs.
fn ids(broker: &Broker, directory: &Directory, input: &str, streams: &str, count: usize) -> BTreeSet<String> {
    directory.write("in.jsonl", input);
    let outputs = Outputs::of(broker);
    let connectors = format!("connector log = file(path: \"DIR/in.jsonl\")\n{}", mqtt_connector("out", broker.port()));
    directory.run(
        &format!("{connectors}\nstream In = Order .from(log)\n{streams} .to(out, topic: \"out/a\")"),
        "--end flush",
    );
    assert!(outputs.0.wait_until(super::TIMEOUT, |seen| seen.len() == count), "{streams}");
    outputs.0.seen().into_iter().filter_map(|output| output.id).collect()
}

#[needs(Mosquitto)]
#[test]
fn equal_outputs_of_different_records_have_different_ids() {
    let broker = Broker::start();
    let directory = Directory::new();
    let orders = |shop: &str| format!("{{\"timestamp\":1700000000,\"shop\":\"{shop}\"}}\n").repeat(EQUAL_ORDERS);
    for (streams, count) in [
        ("stream S = In .emit(n: 1)", EQUAL_ORDERS),
        ("stream S = In as a -> not In where shop == \"none\" .within(1m) .emit(n: 1)", EQUAL_ORDERS),
        ("stream S = In .partition_by(shop) .window(session: 1m) .aggregate(n: count()) .emit(n)", 1),
        ("stream S = In as a -> In as b .within(1m) .emit(n: 1)", EQUAL_ORDERS - 1),
        ("stream S = In -> In .within(1m) .partition_by(shop) .watermark(per: shop) .emit(n: 1)", EQUAL_ORDERS - 1),
        ("stream B = In\nstream S = join(In, B) .on(In.shop == B.shop) .window(1m) .emit(n: 1)", EQUAL_ORDERS.pow(2)),
    ] {
        let first = ids(&broker, &directory, &orders("a"), streams, count);
        assert_eq!(first.len(), count, "{streams}");
        assert!(first.is_disjoint(&ids(&broker, &directory, &orders("b"), streams, count)), "another file: {streams}");
        let edited = format!("stream New = In .limit(1) .emit(shop)\n{}", streams.replace("1m", "2m"));
        assert_eq!(ids(&broker, &directory, &orders("a"), &edited, count), first, "an edit: {streams}");
    }
}

#[needs(Mosquitto)]
#[test]
fn repeats_keep_their_ids_through_an_edit_after_a_crash() {
    let broker = Broker::start();
    let directory = Directory::new();
    let outputs = Outputs::of(&broker);
    let program = |path: &str, streams: &str| {
        let out = mqtt_connector("out", broker.port());
        format!("connector log = file(path: \"DIR/{path}\", follow: true)\n{out}\n{streams} .to(out, topic: \"out/a\")")
    };
    let options = "--checkpoint-dir DIR/state --checkpoint-interval 1h";
    let before = program("in.jsonl", "stream S = Order .from(log) .emit(n)");
    directory.write("in.jsonl", "{\"n\":1}\n");
    let process = directory.start(&before, options);
    outputs.wait_for(|result| result["n"] == 1);
    stop(process);

    let mut file = File::options().append(true).open(directory.path("in.jsonl")).unwrap();
    let mut process = directory.start(&before, options);
    file.write_all(b"{\"n\":2}\n").unwrap();
    outputs.wait_for(|result| result["n"] == 2);
    process.kill();
    let after =
        program("in*.jsonl", "stream In = Order .from(log) .where(n > 0)\nstream S = In .emit(n, is_edited: true)");
    let _process = directory.start(&after, options);
    outputs.wait_for(|result| result["is_edited"] == true);
    assert_eq!(outputs.rows(["n"], |_| true), [[1], [2], [2]]);
    assert_eq!(outputs.distinct_rows(["n"], |_| true), [[1], [2]]);
}
