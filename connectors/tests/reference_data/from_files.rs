//! Tables loaded from files.

use crate::reference_data::uses::{Table, hooks, polled};
use rarog_connectors::connector::ConnectionState;
use rarog_connectors::error::OpenError;
use rarog_testkit::Scratch;
use std::fs;

#[test]
fn reloads_changed_file() {
    let scratch = Scratch::new("table");
    let path = scratch.path("table.csv");
    let missing = polled("file", &[("path", &path)]).expect("it is polled").open(None, hooks());
    assert!(matches!(missing, Err(OpenError::Read(_))));
    fs::write(&path, "a\n1\n").expect("it can be written");
    let table = Table::new("file", &[("path", &path)]);
    table.wait_for_text("a\n1\n");
    fs::remove_file(&path).expect("it is there");
    table.wait_for_failure("cannot read");
    assert_eq!(table.source.take(), None);
    for text in ["a\n22\n", ""] {
        fs::write(&path, text).expect("it can be written");
        table.wait_for_text(text);
    }
    assert_eq!(table.source.state(), ConnectionState::Connected);
    table.source.close();
    assert_eq!(table.source.state(), ConnectionState::Closed);
}
