//! Defines the items of a `.remember`.
//!
//! An item that tests a condition or reads earlier records is a *variable*. It is known by its name, its type and the
//! quantities that it can take, so its conditions can be tuned like any others, but its unit cannot change.

use super::definitions::{Definitions, any_of};
use super::{Definition, define};
use crate::plan::{BinOp, ColumnSource, Expr, Node, Remember, UnOp};
use crate::value::Type;
use std::cell::Cell;

pub(super) struct RememberedItems<'r, 'p> {
    known: &'r Definitions<'p>,
    node: &'r Node,
    remember: &'r Remember,
    items: Vec<Definition>,
}

fn is_condition(expr: &Expr) -> bool {
    use BinOp::{Eq, Ge, Gt, Le, Lt, Ne};
    matches!(
        expr,
        Expr::And(..)
            | Expr::Or(..)
            | Expr::In(..)
            | Expr::IsNull(_)
            | Expr::Unary(UnOp::Not, _)
            | Expr::Binary(Eq | Ne | Lt | Le | Gt | Ge, ..)
    )
}

fn is_variable(expr: &Expr) -> bool {
    let found = Cell::new(false);
    expr.map(&|part| {
        if is_condition(part) || matches!(part, Expr::If(..) | Expr::Of(Remember::PREVIOUS | Remember::TRAILING, _)) {
            found.set(true);
        }
        None
    });
    found.get()
}

fn branches(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::If(_, then, otherwise) => [branches(then), branches(otherwise)].concat(),
        other => vec![other],
    }
}

impl<'r, 'p> RememberedItems<'r, 'p> {
    pub fn of(known: &'r Definitions<'p>, node: &'r Node, remember: &'r Remember) -> RememberedItems<'r, 'p> {
        let mut defined = RememberedItems { known, node, remember, items: Vec::new() };
        for (item, (name, value)) in (0..).zip(&remember.items) {
            let column = remember.columns.sources.iter().position(|source| *source == ColumnSource::Item(item));
            let ty = column.map(|column| &known.layout(node).columns[column].ty);
            let variable = define!("item", known.input(node, 0).kind, known.key(node, &remember.key), name, ty);
            defined.items.push(match ty {
                Some(Type::Bool) => variable,
                _ if !is_variable(value) => defined.value(value),
                // Labels have no unit.
                Some(Type::Str) => variable,
                _ => define!(variable, defined.quantity(value, &|item| defined.items[item as usize])),
            });
        }
        defined
    }

    /// Defines an expression over the items, with its conditions.
    pub fn value(&self, expr: &Expr) -> Definition {
        self.known.value(expr, &|leaf| match *leaf {
            Expr::Of(Remember::ITEMS, item) => Some(self.items[item as usize]),
            _ => self.leaf(leaf, &|argument| self.value(argument)),
        })
    }

    /// Defines an expression without its conditions. A constant alternative, as in a reset, has the unit of the others.
    fn quantity(&self, expr: &Expr, item: &dyn Fn(u32) -> Definition) -> Definition {
        self.known.value(expr, &|leaf| match *leaf {
            Expr::Of(Remember::ITEMS, index) => Some(item(index)),
            Expr::If(..) => {
                let mut branches = branches(leaf);
                if branches.iter().any(|branch| !matches!(branch, Expr::Const(_))) {
                    branches.retain(|branch| !matches!(branch, Expr::Const(_)));
                }
                Some(any_of(branches.into_iter().map(|branch| self.quantity(branch, item))))
            }
            _ if is_condition(leaf) => Some(define!("condition")),
            // An item can read its own past, and that of later ones.
            _ => self.leaf(leaf, &|argument| {
                self.quantity(argument, &|index| define!("earlier", self.remember.items[index as usize].0))
            }),
        })
    }

    fn leaf(&self, leaf: &Expr, argument: &dyn Fn(&Expr) -> Definition) -> Option<Definition> {
        match *leaf {
            Expr::Of(Remember::PREVIOUS, index) => {
                Some(define!("prev", argument(&self.remember.previous[index as usize])))
            }
            Expr::Of(_, index) => {
                let call = &self.remember.trailing[index as usize].call;
                Some(define!("trailing", call.function, self.known.argument(call).as_ref().map(argument)))
            }
            _ => Definitions::read(self.known.input(self.node, 0), leaf),
        }
    }
}
