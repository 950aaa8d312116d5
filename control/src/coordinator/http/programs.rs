//! What the front end says of a program that is not deployed: diagnostics and its graph.

use super::RestState;
use crate::api::error::ApiError;
use crate::api::extract::JsonBody;
use crate::api::limits::PROGRAM_BYTES;
use crate::api::types::{
    DiagnosticView, ProgramEdge, ProgramGraph, ProgramNode, ProgramNodeConfig, ProgramText, Validated,
};
use axum::Json;
use axum::extract::State;
use rarog_lang::describe::operator;
use rarog_lang::plan::Plan;

pub(super) async fn validate(
    State(rest): RestState,
    JsonBody(program): JsonBody<ProgramText>,
) -> Result<Json<Validated>, ApiError> {
    check_size(&program.source)?;
    let (_, problems) = rest.compiler.inspect(&program.source, &rest.state().connectors);
    let valid = !problems.iter().any(DiagnosticView::is_error);
    Ok(Json(Validated { valid, diagnostics: problems }))
}

pub(super) async fn graph(
    State(rest): RestState,
    JsonBody(program): JsonBody<ProgramText>,
) -> Result<Json<ProgramGraph>, ApiError> {
    check_size(&program.source)?;
    let (plan, problems) = rest.compiler.inspect(&program.source, &rest.state().connectors);
    let named = |problem: DiagnosticView| ("program".to_string(), problem);
    let plan = plan.ok_or_else(|| ApiError::diagnostics(&problems.into_iter().map(named).collect::<Vec<_>>()))?;
    Ok(Json(drawn(&plan)))
}

fn check_size(source: &str) -> Result<(), ApiError> {
    if source.len() > PROGRAM_BYTES { Err(ApiError::too_large("the program", PROGRAM_BYTES, "bytes")) } else { Ok(()) }
}

fn drawn(plan: &Plan) -> ProgramGraph {
    let (mut nodes, mut edges) = (Vec::new(), Vec::new());
    for (id, node) in plan.nodes.iter().enumerate() {
        let stream = plan.streams.get(node.stream as usize).map(|stream| stream.name.to_string());
        let columns = plan.layouts.get(node.layout as usize).map_or(&[][..], |layout| &layout.columns);
        let fields: Vec<_> = columns.iter().map(|column| column.name.to_string()).collect();
        nodes.push(ProgramNode {
            id: format!("n{id}"),
            label: operator(plan, node),
            node_type: node.op.properties().kind.name(),
            config: ProgramNodeConfig { stream, fields },
        });
        for input in &node.inputs {
            edges.push(ProgramEdge {
                id: format!("n{input}-n{id}"),
                source: format!("n{input}"),
                target: format!("n{id}"),
            });
        }
    }
    ProgramGraph { nodes, edges }
}
