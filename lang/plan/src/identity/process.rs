//! Defines each field that a function emits by the statements that it depends on, so that the others can be edited.

use super::definitions::{Definitions, any_of};
use super::{Definition, define};
use crate::plan::{Body, Expr, Stmt};
use crate::value::Type;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How a local gets its value.
enum Assignment<'f> {
    Let(&'f Type, &'f Expr),
    Each(&'f Expr),
}

/// The statements of a function, without their nesting.
#[derive(Default)]
struct Statements<'f> {
    assignments: BTreeMap<u32, Vec<Assignment<'f>>>,
    event_types: BTreeSet<&'f Arc<str>>,
    /// The fields of all that it emits.
    fields: Vec<&'f (Arc<str>, Expr)>,
    /// The heads of branches and loops.
    conditions: Vec<&'f Expr>,
}

impl<'f> Statements<'f> {
    fn add(&mut self, block: &'f [Stmt]) {
        for statement in block {
            match statement {
                Stmt::Set(slot, ty, value) => {
                    self.assignments.entry(*slot).or_default().push(Assignment::Let(ty, value))
                }
                Stmt::If(arms, otherwise) => {
                    for (condition, body) in arms {
                        self.conditions.push(condition);
                        self.add(body);
                    }
                    self.add(otherwise);
                }
                Stmt::For(slot, items, body) => {
                    self.assignments.entry(*slot).or_default().push(Assignment::Each(items));
                    self.conditions.push(items);
                    self.add(body);
                }
                Stmt::While(condition, body) => {
                    self.conditions.push(condition);
                    self.add(body);
                }
                Stmt::Emit(event, fields) => {
                    self.event_types.insert(event);
                    self.fields.extend(fields);
                }
                Stmt::Return(_) | Stmt::Break | Stmt::Continue | Stmt::Expr(_) => {}
            }
        }
    }

    fn of(block: &'f [Stmt]) -> Statements<'f> {
        let mut statements = Statements::default();
        statements.add(block);
        statements
    }
}

/// Returns a block without the fields that it emits.
fn without_fields(block: &[Stmt]) -> Vec<Stmt> {
    let statement = |statement: &Stmt| match statement {
        Stmt::Emit(event, _) => Stmt::Emit(event.clone(), Vec::new()),
        Stmt::If(arms, otherwise) => {
            let arms = arms.iter().map(|(condition, body)| (condition.clone(), without_fields(body)));
            Stmt::If(arms.collect(), without_fields(otherwise))
        }
        Stmt::For(slot, items, body) => Stmt::For(*slot, items.clone(), without_fields(body)),
        Stmt::While(condition, body) => Stmt::While(condition.clone(), without_fields(body)),
        other => other.clone(),
    };
    block.iter().map(statement).collect()
}

/// The call of a `.process`.
pub(super) struct EmittingFunction<'d> {
    known: &'d Definitions<'d>,
    function: u32,
    args: Vec<Definition>,
    statements: Statements<'d>,
    /// Whether a callee or a lambda has statements that may emit or assign.
    has_hidden_effects: bool,
    locals: RefCell<BTreeMap<u32, Definition>>,
}

impl<'d> EmittingFunction<'d> {
    pub fn new(known: &'d Definitions<'d>, function: u32, args: Vec<Definition>) -> EmittingFunction<'d> {
        let functions = &known.plan.functions;
        let own = &functions[function as usize];
        let has_hidden_effects = Cell::new(false);
        own.map(&|part| {
            let has_effects = match part {
                Expr::Lambda(_, body) | Expr::Apply(_, body, _) => matches!(**body, Body::Block(_)),
                Expr::CallFn(callee, _) => known
                    .callees(*callee)
                    .iter()
                    .any(|of| !Statements::of(&functions[*of as usize].body).event_types.is_empty()),
                _ => false,
            };
            has_hidden_effects.set(has_hidden_effects.get() || has_effects);
            None
        });
        EmittingFunction {
            known,
            function,
            args,
            statements: Statements::of(&own.body),
            has_hidden_effects: has_hidden_effects.get(),
            locals: RefCell::default(),
        }
    }

    pub fn event_types(&self) -> Vec<&Arc<str>> {
        self.statements.event_types.iter().copied().collect()
    }

    /// Defines the records with all their fields.
    pub fn whole(&self) -> Definition {
        define!("emitted", self.known.function(self.function), self.args)
    }

    /// Defines what decides which records are emitted.
    pub fn conditions(&self) -> Definition {
        define!(Vec::from_iter(self.statements.conditions.iter().map(|condition| self.value(condition))))
    }

    pub fn field(&self, name: &str) -> Definition {
        if self.has_hidden_effects {
            return define!(self.whole(), name);
        }
        any_of(self.statements.fields.iter().filter(|(item, _)| **item == *name).map(|(_, value)| self.value(value)))
    }

    fn value(&self, expr: &Expr) -> Definition {
        self.known.value(expr, &|leaf| if let Expr::Local(slot) = leaf { self.local(*slot) } else { None })
    }

    fn local(&self, slot: u32) -> Option<Definition> {
        if let Some(known) = self.locals.borrow().get(&slot) {
            return Some(*known);
        }
        let function = &self.known.plan.functions[self.function as usize];
        let converted = |ty: &Type, value| if *ty == Type::Any { value } else { define!("converted", ty, value) };
        let assignments = self.statements.assignments.get(&slot).map_or(&[][..], Vec::as_slice);
        let definition = match (function.params.get(slot as usize), assignments) {
            (Some((_, ty)), []) => converted(ty, *self.args.get(slot as usize)?),
            (None, []) => return None,
            (None, [Assignment::Let(ty, value)]) => converted(ty, self.value(value)),
            (None, [Assignment::Each(items)]) => define!("each", self.value(items)),
            // Its value depends on the order of the statements.
            _ => {
                let body = Expr::Lambda(Vec::new(), Box::new(Body::Block(without_fields(&function.body))));
                define!("variable", slot, self.known.value(&body, &|_| None), self.args)
            }
        };
        self.locals.borrow_mut().insert(slot, definition);
        Some(definition)
    }
}
