//! Dependency analysis for functions and globals. Finds the lowering and evaluation order, the cycles, the functions
//! that emit, and the record fields that functions read.
//!
//! Functions may be mutually recursive. A global must not depend on itself, even through a function call.

use crate::ast::{self, Arg, AstExpr, AstStmt, ExprKind, Ident, LambdaBody, StmtKind};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The index of a function or global in the node list.
pub(super) type DeclarationId = usize;

/// A declaration with a body.
#[derive(Clone, Copy, Debug)]
pub(super) enum DependencyNode<'a> {
    Function(&'a ast::FnDecl),
    Global(&'a ast::Let),
}

impl<'a> DependencyNode<'a> {
    pub(super) fn name(self) -> &'a ast::Ident {
        match self {
            DependencyNode::Function(function) => &function.name,
            DependencyNode::Global(global) => &global.name,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Dependencies {
    /// All nodes, dependencies first.
    pub(super) order: Vec<DeclarationId>,
    /// Dependency cycles, including self-loops, each in source order.
    pub(super) cycles: Vec<Vec<DeclarationId>>,
    /// Nodes that emit, directly or through a callee.
    pub(super) emitting: HashSet<DeclarationId>,
    /// Names of locals that any function reassigns with `:=`.
    pub(super) reassigned: HashSet<Arc<str>>,
    /// The record fields read by each function that is reachable from `.process`.
    pub(super) record_fields: HashMap<DeclarationId, Arc<[Ident]>>,
}

/// The maximum number of record fields read, summed over all functions. A callee's fields also count for its callers.
const MAX_RECORD_FIELDS: usize = 100_000;

impl Dependencies {
    /// `named` maps function and global names to nodes. `processing` lists the functions that `.process` calls.
    pub(super) fn of(
        nodes: &[DependencyNode],
        named: &HashMap<Arc<str>, DeclarationId>,
        processing: Vec<DeclarationId>,
    ) -> Dependencies {
        let mut uses: Vec<Vec<DeclarationId>> = Vec::new();
        let mut unknown: Vec<Vec<Ident>> = Vec::new();
        let mut found = Dependencies::default();
        for (id, node) in nodes.iter().enumerate() {
            let mut walk = NameCollector::new(named);
            match node {
                DependencyNode::Function(function) => {
                    for param in &function.params {
                        walk.declare(&param.name.name);
                    }
                    walk.block(&function.body);
                }
                DependencyNode::Global(global) => walk.expr(&global.value),
            }
            if walk.emits {
                found.emitting.insert(id);
            }
            found.reassigned.extend(walk.reassigned.into_iter().cloned());
            unknown.push(walk.unknown);
            let mut used: Vec<DeclarationId> = walk.uses.into_iter().collect();
            used.sort_unstable();
            uses.push(used);
        }
        let processing = reachable(nodes, &uses, processing);
        let mut fields_left = MAX_RECORD_FIELDS;
        for mut component in components(&uses) {
            component.sort_unstable();
            if component.iter().all(|id| processing.contains(id)) {
                found.add_record_fields(&component, &uses, &mut unknown, &mut fields_left);
            }
            if component.iter().any(|id| uses[*id].iter().any(|used| found.emitting.contains(used)))
                || component.iter().any(|id| found.emitting.contains(id))
            {
                found.emitting.extend(&component);
            }
            found.order.extend(&component);
            if component.len() > 1 || uses[component[0]].contains(&component[0]) {
                found.cycles.push(component);
            }
        }
        found
    }

    /// Stores the record fields that a strongly connected component reads, directly or through callees.
    fn add_record_fields(
        &mut self,
        component: &[DeclarationId],
        uses: &[Vec<DeclarationId>],
        unknown: &mut [Vec<Ident>],
        left: &mut usize,
    ) {
        let mut seen: HashSet<Arc<str>> = HashSet::new();
        let mut fields: Vec<Ident> = Vec::new();
        let mut add = |field: Ident| {
            if seen.insert(field.name.clone()) {
                fields.push(field);
            }
        };
        for id in component {
            for field in std::mem::take(&mut unknown[*id]) {
                add(field);
            }
            let callee_fields = uses[*id].iter().filter_map(|used| self.record_fields.get(used));
            for field in callee_fields.flat_map(|fields| fields.iter().cloned()) {
                add(field);
            }
        }
        let wanted = fields.len() * component.len();
        if wanted > 0 && wanted <= *left {
            *left -= wanted;
            let fields: Arc<[Ident]> = fields.into();
            self.record_fields.extend(component.iter().map(|id| (*id, fields.clone())));
        }
    }
}

/// Returns the functions reachable from `open`, including `open` itself.
fn reachable(
    nodes: &[DependencyNode],
    uses: &[Vec<DeclarationId>],
    mut open: Vec<DeclarationId>,
) -> HashSet<DeclarationId> {
    let mut reached = HashSet::new();
    while let Some(id) = open.pop() {
        if matches!(nodes[id], DependencyNode::Function(_)) && reached.insert(id) {
            open.extend(&uses[id]);
        }
    }
    reached
}

/// Returns the strongly connected components, dependencies first (iterative Tarjan's algorithm).
pub(super) fn components(uses: &[Vec<DeclarationId>]) -> Vec<Vec<DeclarationId>> {
    const UNSEEN: usize = usize::MAX;
    let mut index = vec![UNSEEN; uses.len()];
    let mut low = vec![0; uses.len()];
    let mut open = vec![false; uses.len()];
    let mut next = 0;
    let mut stack = Vec::new();
    let mut components = Vec::new();
    for root in 0..uses.len() {
        if index[root] != UNSEEN {
            continue;
        }
        let mut path = vec![(root, 0)];
        while let Some((node, position)) = path.pop() {
            if position == 0 {
                (index[node], low[node], open[node]) = (next, next, true);
                next += 1;
                stack.push(node);
            } else {
                low[node] = low[node].min(low[uses[node][position - 1]]);
            }
            let unseen = (position..uses[node].len()).find(|edge| {
                let used = uses[node][*edge];
                if index[used] != UNSEEN && open[used] {
                    low[node] = low[node].min(index[used]);
                }
                index[used] == UNSEEN
            });
            if let Some(edge) = unseen {
                path.push((node, edge + 1));
                path.push((uses[node][edge], 0));
                continue;
            }
            if low[node] == index[node] {
                let start = stack.iter().rposition(|id| *id == node).expect("an open node is on the stack");
                let component = stack.split_off(start);
                for id in &component {
                    open[*id] = false;
                }
                components.push(component);
            }
        }
    }
    components
}

/// Collects the names that a body uses, except those shadowed by a local or parameter.
struct NameCollector<'w> {
    named: &'w HashMap<Arc<str>, DeclarationId>,
    locals: Vec<&'w Arc<str>>,
    /// The number of occurrences of each name in `locals`.
    shadowed: HashMap<&'w str, usize>,
    uses: HashSet<DeclarationId>,
    reassigned: Vec<&'w Arc<str>>,
    /// Unresolved names.
    unknown: Vec<Ident>,
    emits: bool,
}

impl<'w> NameCollector<'w> {
    fn new(named: &'w HashMap<Arc<str>, DeclarationId>) -> NameCollector<'w> {
        NameCollector {
            named,
            locals: Vec::new(),
            shadowed: HashMap::new(),
            uses: HashSet::new(),
            reassigned: Vec::new(),
            unknown: Vec::new(),
            emits: false,
        }
    }

    fn declare(&mut self, name: &'w Arc<str>) {
        self.locals.push(name);
        *self.shadowed.entry(name).or_default() += 1;
    }

    fn leave(&mut self, block: usize) {
        for name in self.locals.drain(block..) {
            *self.shadowed.entry(name).or_default() -= 1;
        }
    }

    /// Records a use of `name`. Returns `false` if it is unresolved.
    fn name(&mut self, name: &str) -> bool {
        if self.shadowed.get(name).is_some_and(|times| *times > 0) {
            return true;
        }
        let Some(id) = self.named.get(name) else { return false };
        self.uses.insert(*id);
        true
    }

    fn block(&mut self, statements: &'w [AstStmt]) {
        let locals = self.locals.len();
        for statement in statements {
            self.statement(statement);
        }
        self.leave(locals);
    }

    fn statement(&mut self, statement: &'w AstStmt) {
        match &statement.kind {
            StmtKind::Let(binding) => {
                self.expr(&binding.value);
                self.declare(&binding.name.name);
            }
            StmtKind::Assign(name, value) => {
                self.reassigned.push(&name.name);
                self.expr(value);
            }
            StmtKind::Expr(value) => self.expr(value),
            StmtKind::If(arms, otherwise) => {
                for (condition, body) in arms {
                    self.expr(condition);
                    self.block(body);
                }
                self.block(otherwise.as_deref().unwrap_or_default());
            }
            StmtKind::For(name, iterated, body) => {
                self.expr(iterated);
                let locals = self.locals.len();
                self.declare(&name.name);
                self.block(body);
                self.leave(locals);
            }
            StmtKind::While(condition, body) => {
                self.expr(condition);
                self.block(body);
            }
            StmtKind::Return(value) => {
                if let Some(value) = value {
                    self.expr(value);
                }
            }
            StmtKind::Emit(_, args) => {
                self.emits = true;
                self.args(args);
            }
            StmtKind::Break | StmtKind::Continue => {}
        }
    }

    fn args(&mut self, args: &'w [Arg]) {
        for arg in args {
            self.expr(&arg.value);
        }
    }

    /// Iterates over left operands instead of recursing, because the parser allows long chains.
    fn expr(&mut self, mut expr: &'w AstExpr) {
        loop {
            expr = match &expr.kind {
                ExprKind::Binary(_, _, left, right)
                | ExprKind::And(_, left, right)
                | ExprKind::Or(_, left, right)
                | ExprKind::In(_, _, left, right)
                | ExprKind::Index(left, _, right) => {
                    self.expr(right);
                    left
                }
                ExprKind::IsNull(_, _, left) | ExprKind::IsOther(_, left) | ExprKind::Member(left, _) => left,
                ExprKind::Slice(left, _, from, to) => {
                    for bound in [from, to].into_iter().flatten() {
                        self.expr(bound);
                    }
                    left
                }
                ExprKind::Method(left, name, args) => {
                    self.name(&name.name);
                    self.args(args);
                    left
                }
                _ => break,
            };
        }
        self.leaf(expr);
    }

    fn leaf(&mut self, expr: &'w AstExpr) {
        match &expr.kind {
            ExprKind::Name(name) => {
                let is_known = self.name(name);
                self.unknown.extend((!is_known).then(|| Ident { name: name.clone(), span: expr.span }));
            }
            ExprKind::Call(name, args) => {
                self.name(&name.name);
                self.args(args);
            }
            ExprKind::Unary(_, _, operand) => self.expr(operand),
            ExprKind::Coalesce(_, a, b) | ExprKind::Range(_, _, a, b) => {
                self.expr(a);
                self.expr(b);
            }
            ExprKind::If(a, b, c) => {
                for part in [a, b, c] {
                    self.expr(part);
                }
            }
            ExprKind::Array(items) | ExprKind::Template(items) => {
                for item in items {
                    self.expr(item);
                }
            }
            ExprKind::Map(entries) => {
                for (_, value) in entries {
                    self.expr(value);
                }
            }
            ExprKind::Lambda(params, body) => {
                let locals = self.locals.len();
                for param in params {
                    self.declare(&param.name);
                }
                match &**body {
                    LambdaBody::Expr(expr) => self.expr(expr),
                    LambdaBody::Block(statements) => self.block(statements),
                }
                self.leave(locals);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_are_in_dependency_order() {
        let uses = [vec![1, 2], vec![2], vec![1, 3], vec![], vec![4], vec![0]];
        let found: Vec<Vec<DeclarationId>> = components(&uses)
            .into_iter()
            .map(|mut component| {
                component.sort_unstable();
                component
            })
            .collect();
        assert_eq!(found, [vec![3], vec![1, 2], vec![0], vec![4], vec![5]]);
    }

    #[test]
    fn long_chain_does_not_overflow_stack() {
        let uses: Vec<Vec<DeclarationId>> =
            (0..200_000).map(|id| if id < 199_999 { vec![id + 1] } else { vec![] }).collect();
        assert_eq!(components(&uses).len(), 200_000);
    }
}
