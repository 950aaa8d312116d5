//! A sum of nothing is 0, or 0.0 if its type is float. The model has no static types, so it takes these from the checker.

use crate::definitions::expr::{Ex, Func};
use crate::definitions::program::{Op, Program};
use crate::definitions::text::vpl;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::value::Type;

/// Returns the program with a conversion around each item that has a sum and is a float.
pub fn typed(program: &Program) -> Program {
    let mut typed = program.clone();
    let text = vpl(program);
    if !text.contains("sum(") {
        return typed;
    }
    let Some(plan) = compile(&text, &CompileOptions::default()).take_stored_plan() else { return typed };
    for stream in &mut typed.streams {
        let nodes = plan.nodes.iter().filter(|node| *plan.streams[node.stream as usize].name == stream.name);
        let columns = Vec::from_iter(nodes.flat_map(|node| &plan.layouts[node.layout as usize].columns));
        for op in &mut stream.ops {
            let (Op::Aggregate(items) | Op::Remember(items, _) | Op::Emit(_, items) | Op::Select(items)) = op else {
                continue;
            };
            for item in items.iter_mut().filter(|item| item.value.to_string().contains("sum(")) {
                if columns.iter().rfind(|column| *column.name == item.name).is_some_and(|of| of.ty == Type::Float) {
                    item.value = Ex::Call(Func::IntToFloat, vec![item.value.clone()]);
                }
            }
        }
    }
    typed
}
