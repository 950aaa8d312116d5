//! The request body of `.alert`: `{"text","event_type":"alert","stream"}`, with record fields interpolated into the
//! text.

use parking_lot::Mutex;
use rarog_columns::batch::Rows;
use rarog_kernels::Kernel;
use rarog_plan::plan::{AlertPart, Function, NodeId, Plan};
use rarog_plan::value::text::to_text;
use serde_json::json;
use std::sync::Arc;

/// The message of one `.alert`.
pub struct AlertText {
    stream: Arc<str>,
    /// Evaluated by one thread at a time: the one that completes chunks.
    parts: Mutex<Vec<TemplatePart>>,
}

enum TemplatePart {
    Text(Arc<str>),
    Field(Box<Kernel>),
}

impl AlertText {
    /// Compiles the message of a node.
    pub fn new(plan: &Plan, node: NodeId, message: &[AlertPart]) -> AlertText {
        let node = &plan.nodes[node as usize];
        let layout = &plan.layouts[node.layout as usize];
        let functions: Arc<[Function]> = plan.functions.clone().into();
        let part = |part: &AlertPart| match part {
            AlertPart::Text(text) => TemplatePart::Text(text.clone()),
            AlertPart::Field(field) => TemplatePart::Field(Box::new(Kernel::compile(field, layout, functions.clone()))),
        };
        let stream = plan.streams[node.stream as usize].name.clone();
        AlertText { stream, parts: Mutex::new(message.iter().map(part).collect()) }
    }

    /// Returns the message for each row.
    pub fn texts(&self, rows: &Rows) -> Vec<String> {
        let mut parts = self.parts.lock();
        let mut texts = vec![String::new(); rows.len()];
        for part in parts.iter_mut() {
            match part {
                TemplatePart::Text(text) => {
                    for of_row in &mut texts {
                        of_row.push_str(text);
                    }
                }
                TemplatePart::Field(field) => {
                    let column = field.eval(rows);
                    for (row, text) in texts.iter_mut().enumerate() {
                        text.push_str(&to_text(&column.get(row)));
                    }
                }
            }
        }
        texts
    }

    /// Returns the request body for each row.
    pub fn bodies(&self, rows: &Rows) -> Vec<Vec<u8>> {
        let body = |text| {
            let text = json!(text);
            format!("{{\"text\":{text},\"event_type\":\"alert\",\"stream\":{}}}", json!(&*self.stream)).into_bytes()
        };
        self.texts(rows).into_iter().map(body).collect()
    }
}
