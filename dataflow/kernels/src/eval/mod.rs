//! Evaluation of nodes over the rows of a batch, or over some of them.

mod collections;
pub(crate) mod lists;
mod loops;
pub(crate) mod row;

use crate::arithmetic::{arithmetic, unary};
use crate::call::call;
use crate::compare::{PredicateResult, compare, is_comparison, negated};
use crate::contains;
use crate::logic::{blend, connect, truth};
use crate::node::{KernelNode, ListResult, ShortCircuit};
use crate::operand::{Operand, each};
use crate::scope::{Mask, RowScope, matching};
use crate::select::indices;
use collections::constant_entries;
use lists::of_json_arrays;
use rarog_columns::column::json_parts::json_member;
use rarog_columns::column::{Column, Prim};
use rarog_plan::eval::convert::convert;
use rarog_plan::eval::interpreter::Evaluator;
use rarog_plan::eval::{access, ops};
use rarog_plan::plan::{BinOp, Builtin, Function, Layout, UnOp};
use rarog_plan::value::{Type, Value};
use std::sync::Arc;

/// One evaluation over one batch.
pub struct Evaluation<'k> {
    pub(super) evaluator: &'k mut Evaluator<Arc<[Function]>>,
    pub(super) layout: &'k Layout,
    /// Slots of the function whose body is evaluated, over the rows of the scope.
    pub(super) frame: Vec<Operand>,
    /// The work that the enclosing [`KernelNode::Metered`] still allows.
    pub(super) work_left: Option<usize>,
    /// Whether it has met values that only the interpreter handles.
    pub(super) has_given_up: bool,
    /// Rows that ran into a limit.
    pub(super) hits: &'k mut Vec<u32>,
}

impl Evaluation<'_> {
    /// Values of a node over the rows of a scope.
    pub fn eval(&mut self, node: &KernelNode, scope: &RowScope) -> Operand {
        let operand = match node {
            // All readers of a batch share its parsed values.
            KernelNode::Column(column) => self.charged(Operand::Column(scope.column(*column)), scope.len()),
            node => self.eval_unparsed(node, scope),
        };
        operand.into_parsed()
    }

    /// Like [`Evaluation::eval`], but nested input values stay JSON text.
    pub fn eval_unparsed(&mut self, node: &KernelNode, scope: &RowScope) -> Operand {
        if self.work_left == Some(0) {
            return Operand::Const(Value::Null);
        }
        let operand = self.values(node, scope);
        self.charged(operand, scope.len())
    }

    fn values(&mut self, node: &KernelNode, scope: &RowScope) -> Operand {
        let rows = scope.len();
        let column = match node {
            KernelNode::Const(value) => return Operand::Const(value.clone()),
            KernelNode::Column(column) => scope.unparsed_column(*column),
            KernelNode::Time => scope.time(),
            KernelNode::EventType => return scope.event_type(),
            KernelNode::Window(end) => scope.window(*end),
            KernelNode::Revision => scope.revision(),
            KernelNode::Local(slot) => {
                return self.frame.get(*slot as usize).cloned().unwrap_or(Operand::Const(Value::Null));
            }
            KernelNode::Let(slot, parts) => return self.bind(*slot, parts, scope),
            KernelNode::Inlined(args, body) => return self.inlined(args, body, scope),
            KernelNode::Unary(op, a) => match self.eval(a, scope) {
                Operand::Const(a) => return Operand::Const(ops::unary(*op, &a)),
                a => unary(*op, &a, rows),
            },
            KernelNode::Binary(op, sides) => return self.binary(*op, sides, scope),
            KernelNode::Connect(absorbing, sides, second) => {
                Column::Bool(self.connect(*absorbing, sides, *second, scope))
            }
            KernelNode::Coalesce(sides, second) => return self.coalesce(sides, *second, scope),
            KernelNode::If(parts, second) => return self.choose(parts, *second, scope),
            KernelNode::IsNull(a) => return is_null(&self.eval(a, scope), rows),
            KernelNode::In(sides) => {
                let [a, b] = &**sides;
                let a = self.eval(a, scope);
                let b = self.eval(b, scope);
                return contains::contains(&a, &b, rows);
            }
            KernelNode::Among(a, set) => {
                let a = self.eval(a, scope);
                return contains::among(&a, set, rows);
            }
            KernelNode::Within(included, parts) => {
                let [x, from, to] = &**parts;
                let operands = [self.eval(x, scope), self.eval(from, scope), self.eval(to, scope)];
                return contains::within(&operands, *included, rows);
            }
            KernelNode::Call(function, args) => return self.call(*function, args, scope),
            KernelNode::Search(function, args, search) => {
                let args: Vec<Operand> = args.iter().map(|arg| self.eval(arg, scope)).collect();
                let found = if let Operand::Column(Column::Str(texts)) = &args[0] { search.apply(texts) } else { None };
                return found.map_or_else(|| call(*function, args, rows), Operand::Column);
            }
            KernelNode::Slice(slice) => self.slice(slice, scope),
            KernelNode::Loop(node) => return self.eval_loop(node, scope),
            KernelNode::Array(items) => self.array(items, scope),
            KernelNode::Map(entries) => self.map(entries, scope),
            KernelNode::Member(a, key) => scope.member(node).unwrap_or_else(|| self.member(a, key, scope)),
            KernelNode::Index(sides) => self.index(sides, scope),
            KernelNode::List(list, result) => self.list_result(list, result, scope),
            KernelNode::Metered(node, expr) => self.metered(node, expr, scope),
            KernelNode::Convert(ty, a) => match self.eval_unparsed(a, scope) {
                Operand::Column(Column::Json(json)) if json.json_type.ty == *ty => Column::Json(json),
                a => return converted(ty, a.into_parsed(), rows),
            },
            KernelNode::Row(expr) => row::eval(expr, scope, self),
        };
        Operand::Column(column)
    }

    fn call(&mut self, function: Builtin, args: &[KernelNode], scope: &RowScope) -> Operand {
        let args = match (function, args) {
            (Builtin::Len | Builtin::Sum | Builtin::Avg, [arrays]) => {
                let arrays = self.eval_unparsed(arrays, scope);
                if let Some(column) = of_json_arrays(&arrays, ListResult::Function(function)) {
                    return Operand::Column(column);
                }
                vec![arrays.into_parsed()]
            }
            (Builtin::ParseJson, [texts]) => vec![self.eval_to_split(texts, scope)],
            _ => args.iter().map(|arg| self.eval(arg, scope)).collect(),
        };
        call(function, args, scope.len())
    }

    fn member(&mut self, a: &KernelNode, key: &Arc<str>, scope: &RowScope) -> Column {
        let a = self.eval_unparsed(a, scope);
        if let Operand::Column(Column::Json(json)) = &a {
            if let Some(members) = json.member(std::iter::once(key)) {
                return members.clone();
            }
            if json.is_unparsed()
                && let Some(members) = json_member(json, key)
            {
                return members;
            }
        }
        let a = a.into_parsed();
        each(scope.len(), |row, scratch| access::member(a.at(row, scratch), key))
    }

    fn index(&mut self, [a, b]: &[KernelNode; 2], scope: &RowScope) -> Column {
        let a = self.eval_unparsed(a, scope);
        let b = self.eval(b, scope);
        if let Operand::Const(Value::Int(index)) = b
            && let Some(elements) = of_json_arrays(&a, ListResult::Element(index))
        {
            return elements;
        }
        if let Operand::Const(Value::Map(map)) = &a
            && let Some(entries) = constant_entries(map, &b)
        {
            return entries;
        }
        let a = a.into_parsed();
        let mut index = Value::Null;
        each(scope.len(), |row, scratch| access::index(a.at(row, scratch), b.at(row, &mut index)))
    }

    /// Returns the rows for which a node evaluates to `want`.
    pub fn holds(&mut self, node: &KernelNode, want: bool, scope: &RowScope) -> Mask {
        match node {
            KernelNode::Unary(UnOp::Not, a) => self.holds(a, !want, scope),
            KernelNode::Binary(op, sides) if is_comparison(*op) => {
                let [a, b] = &**sides;
                let a = self.eval(a, scope);
                let b = self.eval(b, scope);
                if let (Operand::Const(a), Operand::Const(b)) = (&a, &b) {
                    return Mask::All(ops::binary(*op, a, b) == Value::Bool(want));
                }
                match compare(if want { *op } else { negated(*op) }, &a, &b, scope.len()) {
                    PredicateResult::Null => Mask::All(false),
                    PredicateResult::Rows(values, None) => Mask::Rows(values),
                    PredicateResult::Rows(values, valid) => Mask::Rows(matching(&values, &valid, true)),
                }
            }
            KernelNode::Connect(absorbing, sides, second) => {
                self.connect_holds(*absorbing, sides, *second, want, scope)
            }
            node => match self.eval(node, scope) {
                Operand::Const(value) => Mask::All(value == Value::Bool(want)),
                Operand::Column(Column::Bool(prim)) => Mask::Rows(matching(&prim.values, &prim.valid, want)),
                Operand::Column(Column::Any(values)) => {
                    Mask::Rows(values.iter().map(|value| *value == Value::Bool(want)).collect())
                }
                _ => Mask::All(false),
            },
        }
    }

    fn connect_holds(
        &mut self,
        absorbing: bool,
        sides: &[KernelNode; 2],
        second: ShortCircuit,
        want: bool,
        scope: &RowScope,
    ) -> Mask {
        let [a, b] = sides;
        if second == ShortCircuit::Needed && want != absorbing {
            let prim = self.connect(absorbing, sides, second, scope);
            return Mask::Rows(matching(&prim.values, &prim.valid, want));
        }
        // If `want` is the absorbing value, either operand suffices. Otherwise both must equal it.
        let either = want == absorbing;
        let mut flags = match self.holds(a, want, scope) {
            Mask::All(flag) if flag == either => return Mask::All(flag),
            Mask::All(_) => return self.holds(b, want, scope),
            Mask::Rows(flags) => flags,
        };
        if second == ShortCircuit::All {
            match self.holds(b, want, scope) {
                Mask::All(flag) if flag == either => return Mask::All(flag),
                Mask::All(_) => {}
                Mask::Rows(others) if either => {
                    for (flag, other) in flags.iter_mut().zip(others) {
                        *flag |= other;
                    }
                }
                Mask::Rows(others) => {
                    for (flag, other) in flags.iter_mut().zip(others) {
                        *flag &= other;
                    }
                }
            }
            return Mask::Rows(flags);
        }
        let picked: Vec<bool> = flags.iter().map(|flag| *flag != either).collect();
        self.with_selection(&picked, scope, |run, inner, places| {
            let mask = run.holds(b, want, inner).into_flags(inner.len());
            for (&place, flag) in places.iter().zip(mask) {
                flags[place as usize] = flag;
            }
        });
        Mask::Rows(flags)
    }

    /// Calls `inner` on the flagged rows of a scope, if any, passing their indices in the scope.
    fn with_selection(&mut self, flags: &[bool], scope: &RowScope, inner: impl FnOnce(&mut Self, &RowScope, &[u32])) {
        let places = indices(flags);
        if places.is_empty() {
            return;
        }
        if places.len() == flags.len() {
            return inner(self, scope, &places);
        }
        let part = self.frame_at(&places);
        let frame = std::mem::replace(&mut self.frame, part);
        match scope.picked {
            None => inner(self, &RowScope { rows: scope.rows, picked: Some(&places) }, &places),
            Some(picked) => {
                let rows: Vec<u32> = places.iter().map(|&place| picked[place as usize]).collect();
                inner(self, &RowScope { rows: scope.rows, picked: Some(&rows) }, &places);
            }
        }
        self.frame = frame;
    }

    /// Returns the frame for these indices in the scope.
    pub(super) fn frame_at(&self, places: &[u32]) -> Vec<Operand> {
        self.frame.iter().map(|operand| operand.take(places)).collect()
    }

    /// Values of a node at the flagged rows of a scope; elsewhere they are unspecified.
    fn eval_where(&mut self, node: &KernelNode, flags: &[bool], scope: &RowScope) -> Operand {
        let mut operand = Operand::Const(Value::Null);
        self.with_selection(flags, scope, |run, inner, places| {
            operand = match run.eval(node, inner) {
                Operand::Column(column) if places.len() < flags.len() => {
                    let mut from = vec![0; flags.len()];
                    for (index, &place) in places.iter().enumerate() {
                        from[place as usize] = index as u32;
                    }
                    Operand::Column(column.take(&from))
                }
                operand => operand,
            };
        });
        operand
    }

    /// Evaluates a function's body with its arguments as the first slots.
    fn inlined(&mut self, args: &[KernelNode], body: &KernelNode, scope: &RowScope) -> Operand {
        let args = args.iter().map(|arg| self.eval_unparsed(arg, scope)).collect();
        let outer = std::mem::replace(&mut self.frame, args);
        let result = self.eval(body, scope);
        self.frame = outer;
        result
    }

    /// Evaluates `body` with a slot bound to `value`, then restores the slot.
    fn bind(&mut self, slot: u32, [value, body]: &[KernelNode; 2], scope: &RowScope) -> Operand {
        let slot = slot as usize;
        let value = self.eval_unparsed(value, scope);
        if slot >= self.frame.len() {
            self.frame.resize(slot + 1, Operand::Const(Value::Null));
        }
        let before = std::mem::replace(&mut self.frame[slot], value);
        let result = self.eval(body, scope);
        self.frame[slot] = before;
        result
    }

    fn binary(&mut self, op: BinOp, sides: &[KernelNode; 2], scope: &RowScope) -> Operand {
        let [a, b] = sides;
        let a = self.eval(a, scope);
        let b = self.eval(b, scope);
        if let (Operand::Const(a), Operand::Const(b)) = (&a, &b) {
            return Operand::Const(ops::binary(op, a, b));
        }
        if is_comparison(op) {
            compare(op, &a, &b, scope.len()).into_operand(scope.len())
        } else {
            Operand::Column(arithmetic(op, &a, &b, scope.len()))
        }
    }

    fn connect(
        &mut self,
        absorbing: bool,
        sides: &[KernelNode; 2],
        second: ShortCircuit,
        scope: &RowScope,
    ) -> Prim<bool> {
        let [a, b] = sides;
        let rows = scope.len();
        let a = self.eval(a, scope);
        let a = truth(&a, rows);
        if second == ShortCircuit::All {
            let b = self.eval(b, scope);
            return connect(absorbing, &a, &truth(&b, rows));
        }
        let mut open = matching(&a.values, &a.valid, absorbing);
        for flag in &mut open {
            *flag = !*flag;
        }
        let b = self.eval_where(b, &open, scope);
        connect(absorbing, &a, &truth(&b, rows))
    }

    fn coalesce(&mut self, sides: &[KernelNode; 2], second: ShortCircuit, scope: &RowScope) -> Operand {
        let [a, b] = sides;
        let rows = scope.len();
        let a = self.eval(a, scope);
        match &a {
            Operand::Const(Value::Null) | Operand::Column(Column::Null(_)) => return self.eval(b, scope),
            Operand::Const(_) => return a,
            Operand::Column(_) => {}
        }
        let Some(valid) = a.valid(rows) else { return a };
        let b = match second {
            ShortCircuit::All => self.eval(b, scope),
            _ => {
                let open: Vec<bool> = valid.iter().map(|valid| !valid).collect();
                self.eval_where(b, &open, scope)
            }
        };
        Operand::Column(blend(&valid, &a, &b))
    }

    fn choose(&mut self, parts: &[KernelNode; 3], second: ShortCircuit, scope: &RowScope) -> Operand {
        let [condition, a, b] = parts;
        let mask = match self.holds(condition, true, scope) {
            Mask::All(true) => return self.eval(a, scope),
            Mask::All(false) => return self.eval(b, scope),
            Mask::Rows(mask) => mask,
        };
        let (a, b) = match second {
            ShortCircuit::All => (self.eval(a, scope), self.eval(b, scope)),
            _ => {
                let others: Vec<bool> = mask.iter().map(|flag| !flag).collect();
                (self.eval_where(a, &mask, scope), self.eval_where(b, &others, scope))
            }
        };
        Operand::Column(blend(&mask, &a, &b))
    }
}

fn is_null(a: &Operand, rows: usize) -> Operand {
    if let Operand::Const(value) = a {
        return Operand::Const(Value::Bool(*value == Value::Null));
    }
    match a.valid(rows) {
        None => Operand::Const(Value::Bool(false)),
        Some(valid) => {
            let values = valid.iter().map(|valid| !valid).collect();
            Operand::Column(Column::Bool(Prim { values: Arc::new(values), valid: None }))
        }
    }
}

fn converted(ty: &Type, a: Operand, rows: usize) -> Operand {
    match (ty, &a) {
        (Type::Any, _)
        | (_, Operand::Column(Column::Null(_)))
        | (Type::Bool, Operand::Column(Column::Bool(_)))
        | (Type::Int, Operand::Column(Column::Int(_)))
        | (Type::Float, Operand::Column(Column::Float(_)))
        | (Type::Str, Operand::Column(Column::Str(_)))
        | (Type::Time, Operand::Column(Column::Time(_)))
        | (Type::Duration, Operand::Column(Column::Duration(_))) => a,
        (Type::Float, Operand::Column(Column::Int(ints))) => Operand::Column(Column::Float(Prim {
            values: Arc::new(ints.values.iter().map(|&int| int as f64).collect()),
            valid: ints.valid.clone(),
        })),
        (_, Operand::Const(value)) => Operand::Const(convert(ty, value.clone()).unwrap_or_default()),
        (_, Operand::Column(column)) => {
            Operand::Column(each(rows, |row, _| convert(ty, column.get(row)).unwrap_or_default()))
        }
    }
}
