//! The parameters and guarantees of the `console` and `stdout` connector kinds.

use crate::declaration::KindDeclaration;
use crate::shared::{FORMAT, LINE_SINK_GUARANTEES};

const fn declaration(name: &'static str) -> KindDeclaration {
    KindDeclaration {
        name,
        summary: "Writes to standard output.",
        parameters: &[FORMAT],
        sink: LINE_SINK_GUARANTEES,
        ..KindDeclaration::EMPTY
    }
}

pub static CONSOLE: KindDeclaration = declaration("console");

pub static STDOUT: KindDeclaration = declaration("stdout");
