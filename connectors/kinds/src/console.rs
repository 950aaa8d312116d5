//! The parameters and guarantees of the `console` and `stdout` connector kinds.

use crate::declaration::{KindDeclaration, TopicSyntax};
use crate::shared::{FORMAT, LINE_SINK_GUARANTEES};

const fn declaration(name: &'static str) -> KindDeclaration {
    KindDeclaration {
        name,
        summary: "Writes to standard output.",
        parameters: &[FORMAT],
        one_of: &[],
        pair: None,
        shown: None,
        topic: None,
        topic_syntax: TopicSyntax::Path,
        source: &[],
        sink: LINE_SINK_GUARANTEES,
    }
}

pub static CONSOLE: KindDeclaration = declaration("console");

pub static STDOUT: KindDeclaration = declaration("stdout");
