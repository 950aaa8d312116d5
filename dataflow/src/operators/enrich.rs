//! `enrich`: extends records with a server's response for their key.
//!
//! Requests go to the host as soon as a chunk is complete, for several chunks concurrently, and a chunk is applied once
//! all its responses have arrived. Records therefore keep their order, the thread never blocks, and no checkpoint
//! contains an in-flight request.

use super::extended::extended;
use crate::batch::{Chunk, Rows};
use crate::column::from_values;
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use crate::table::enrichment::{EnrichAnswer, EnrichRequest};

use rarog_plan::plan::{self, ColumnSource};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

pub struct Enrich {
    plan: plan::Enrich,
    key: Kernel,
    fallback: Option<Kernel>,
    /// The responses for chunks that are complete but not yet applied.
    answers: VecDeque<Arc<OnceLock<Vec<EnrichAnswer>>>>,
}

impl Enrich {
    /// Compiles the key and the fallback.
    pub fn new(plan: &plan::Enrich, context: &OperatorContext) -> Enrich {
        let kernel = |expr| context.kernel(expr, context.input_layout(0));
        Enrich {
            key: kernel(&plan.key),
            fallback: plan.fallback.as_ref().map(kernel),
            plan: plan.clone(),
            answers: VecDeque::new(),
        }
    }
}

/// Formats a key for a server. `1.0` is the same key as `1`, as it is for tables.
fn key_text(key: &Value) -> Option<Arc<str>> {
    match *key {
        Value::Null => None,
        Value::Float(number) if number.fract() == 0.0 && number.abs() < i64::MAX as f64 => {
            Some((number as i64).to_string().into())
        }
        _ => Some(to_text(key).into()),
    }
}

fn with_retried(rows: Option<Rows>, chunk: &Chunk, context: &OperatorContext) -> Option<Rows> {
    match context.retried(chunk) {
        Some(retried) => Rows::in_order([retried].into_iter().chain(rows).collect()),
        None => rows,
    }
}

impl StatelessOperator for Enrich {
    fn request(&mut self, chunk: &Chunk, ports: &[Option<Rows>], context: &OperatorContext) {
        let Some(rows) = &with_retried(ports[0].clone(), chunk, context) else {
            return self.answers.push_back(Arc::new(Vec::new().into()));
        };
        let answers = Arc::new(OnceLock::new());
        let shared = Arc::downgrade(&context.shared);
        self.answers.push_back(answers.clone());
        let keys = context.eval(&mut self.key, chunk, rows);
        let keys = (0..rows.len()).map(|row| key_text(&keys.get(row)));
        let reply = Box::new(move |all| {
            _ = answers.set(all);
            if let Some(shared) = shared.upgrade() {
                shared.wake_sources();
            }
        });
        context.shared.host.enrich(EnrichRequest { node: context.node, chunk: chunk.seq, keys: keys.collect(), reply });
    }

    fn is_ready(&self) -> bool {
        self.answers.front().is_none_or(|answers| answers.get().is_some())
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let answers = self.answers.pop_front().expect("a chunk is announced before it is applied");
        let rows = with_retried(ports.pop().flatten(), chunk, context)?;
        let answers = answers.get().expect("it is applied when it is ready");
        if let Some(of) = &context.shared.env.retention {
            of.add_answers(chunk.seq, context.node, answers);
        }
        let fallback = self.fallback.as_mut().map(|fallback| context.eval(fallback, chunk, &rows));
        let failed = answers.iter().filter(|answer| answer.fields.is_err()).count();
        context.shared.env.counters.no_answer.fetch_add(failed as u64, Ordering::Relaxed);
        let mut kept = Vec::with_capacity(rows.len());
        for (row, answer) in answers.iter().enumerate() {
            match (&answer.fields, &fallback) {
                (Err(reason), None) => {
                    let connector = &context.plan().connectors[self.plan.connector as usize].name;
                    let detail = format!("{connector}: {reason}; set fallback: to keep such records");
                    context.dead_for_retry("no_answer", detail, chunk, &rows, row);
                }
                _ => kept.push(row as u32),
            }
        }
        let value = |place: usize, row: usize| match (self.plan.fields.get(place), &answers[row].fields) {
            (Some(name), Ok(fields)) => fields.get(name).cloned().unwrap_or_default(),
            (Some(_), Err(_)) => fallback.as_ref().map_or(Value::Null, |fallback| fallback.get(row)),
            (None, _) if place == self.plan.fields.len() => Value::Str(answers[row].status_name().into()),
            (None, _) => Value::Int(answers[row].latency_ms.into()),
        };
        let column = |source: &ColumnSource| {
            let ColumnSource::Answer(place) = source else { unreachable!("enrich only adds response columns") };
            from_values(kept.iter().map(|row| value(*place as usize, *row as usize)).collect())
        };
        Some(extended(rows.select(&kept)?, &self.plan.columns, column, context))
    }
}
