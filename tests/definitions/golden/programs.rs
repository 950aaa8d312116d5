//! Converts AST programs to those of the reference model.

use super::expressions;
use crate::definitions::expr::{Ex, Op as Binary};
use crate::definitions::program::{Calendar, Clauses, Period, Times, Window};
use crate::definitions::program::{
    Element, FieldType, Input, Item, Join, Kept, Mode, Op, Program, Sequence, Source, Step, Stream,
};
use crate::definitions::zones::IN_2026;
use rarog_lang::ast::{
    self, Arg, ExprKind, JoinKind, PatternDecl, PatternExpr, PatternExprKind, Quantifier, StepTarget, TypeKind,
};

/// Converts a program. Returns `None` if the model cannot express it.
pub fn from_ast(tree: &ast::Program) -> Option<Program> {
    let mut program = Program::default();
    let patterns: Vec<&PatternDecl> = tree
        .items
        .iter()
        .filter_map(|item| if let ast::Item::Pattern(pattern) = item { Some(pattern) } else { None })
        .collect();
    let names: Vec<&str> = tree.items.iter().filter_map(stream_name).collect();
    for item in &tree.items {
        match item {
            ast::Item::Event(event) if event.extends.is_none() => {
                let is_duration =
                    |field: &ast::FieldDecl| matches!(&field.ty.kind, TypeKind::Name(of) if &*of.name == "duration");
                if event.fields.iter().any(is_duration) {
                    return None;
                }
                let fields =
                    event.fields.iter().filter_map(|field| Some((field.name.name.to_string(), field_type(field)?)));
                program.events.push((event.name.name.to_string(), fields.collect()));
            }
            ast::Item::Stream(tree) => program.streams.push(stream(tree, &patterns)?),
            ast::Item::Pattern(_) => {}
            _ => return None,
        }
    }
    // Streams must be declared after their inputs.
    let late = |stream: &Stream, place: usize| {
        stream.reads().iter().any(|read| names.iter().position(|name| name == read).is_some_and(|of| of >= place))
    };
    let out_of_order = program.streams.iter().enumerate().any(|(place, stream)| late(stream, place));
    (!out_of_order).then_some(program)
}

fn stream_name(item: &ast::Item) -> Option<&str> {
    if let ast::Item::Stream(stream) = item { Some(&stream.name.name) } else { None }
}

fn field_type(field: &ast::FieldDecl) -> Option<FieldType> {
    let TypeKind::Name(name) = &field.ty.kind else { return None };
    Some(match &*name.name {
        "float" => FieldType::Float,
        "int" => FieldType::Int,
        "str" | "string" => FieldType::Str,
        "any" => FieldType::Any,
        _ => return None,
    })
}

fn conjunction(conditions: &[ast::AstExpr]) -> Option<Option<Ex>> {
    let all = conditions.iter().map(expressions::from_ast).collect::<Option<Vec<_>>>()?;
    Some(all.into_iter().reduce(|all, one| Ex::bin(Binary::And, all, one)))
}

fn duration(expr: &ast::AstExpr) -> Option<i64> {
    match &expr.kind {
        ExprKind::Duration(d) => Some(*d),
        ExprKind::Unary(ast::UnOp::Neg, _, d) => duration(d).map(|d| -d),
        _ => None,
    }
}

fn stream(tree: &ast::StreamDecl, patterns: &[&PatternDecl]) -> Option<Stream> {
    let mut ops = tree.ops.clone();
    let mut source = match &tree.source {
        ast::StreamSource::Merge(_, inputs) => Source::Merge(inputs.iter().map(input).collect::<Option<_>>()?),
        ast::StreamSource::Join(kind, _, inputs) => Source::Join(join(*kind, inputs, &mut ops)?),
        ast::StreamSource::Late(_, of) => Source::Late(of.name.to_string()),
        ast::StreamSource::Sequence(_, steps) => {
            let step = |(name, tree): &(ast::Ident, ast::SequenceStep)| {
                let step = step(&ast::SequenceStep { alias: Some(name.clone()), ..tree.clone() }, false)?;
                Some(if tree.negated { Element::Absence(step) } else { Element::Event(step) })
            };
            sequence(vec![steps.iter().map(step).collect::<Option<_>>()?], &mut ops)?
        }
        ast::StreamSource::Pattern(tree) => sequence(alternatives(tree)?, &mut ops)?,
        ast::StreamSource::Step(first) => from_step(first, patterns, &mut ops)?,
        ast::StreamSource::Timer(..) | ast::StreamSource::Unsupported(_) => return None,
    };
    if let Source::Sequence(sequence) = &mut source {
        // An unbounded trailing Kleene step implies one match per event.
        let repeats = |step: &Step| matches!(step.times, Times::Plus | Times::Star);
        let is_open = |elements: &Vec<Element>| matches!(elements.last(), Some(Element::Event(step)) if repeats(step));
        sequence.each |= sequence.within.is_none() && sequence.alternatives.iter().any(is_open);
    }
    let ops = ops.iter().map(operator).collect::<Option<Vec<_>>>()?.into_iter().flatten().collect();
    Some(Stream { name: tree.name.name.to_string(), source, ops })
}

/// A type, a pattern, or the first step of a chain of arrows.
fn from_step(first: &ast::SequenceStep, patterns: &[&PatternDecl], ops: &mut Vec<ast::AstOp>) -> Option<Source> {
    let is_sequence = ops.iter().any(|op| matches!(op, ast::AstOp::Then(..)));
    if !is_sequence {
        let StepTarget::Name(name) = &first.target else { return None };
        if let Some(pattern) = patterns.iter().find(|pattern| pattern.name.name == name.name) {
            let Source::Sequence(mut found) = sequence(alternatives(&pattern.expr)?, ops)? else { return None };
            for (_, within) in &pattern.within {
                found.within = Some(duration(within)?);
            }
            let field =
                |key: &Arg| if let ExprKind::Name(name) = &key.value.kind { Some(name.to_string()) } else { None };
            let of_pattern = pattern.partition.iter().flat_map(|(_, keys)| keys).map(field);
            found.keys.splice(..0, of_pattern.collect::<Option<Vec<_>>>()?);
            return Some(Source::Sequence(found));
        }
        // In a plain stream, the type or alias in `.where` refers to the record's own fields.
        return (first.conditions.is_empty() && first.clauses.is_empty()).then(|| Source::One(name.name.to_string()));
    }
    let mut elements = vec![element(first, true)?];
    let arrow = ops.iter().rposition(|op| matches!(op, ast::AstOp::Then(..)))?;
    // The last `.within` limits the whole match, wherever it appears. The others limit the preceding step.
    let of_whole = ops.iter().rposition(|op| matches!(op, ast::AstOp::Call(name, _) if &*name.name == "within"));
    let mut whole = None;
    for (index, op) in ops.drain(..=arrow).enumerate() {
        match op {
            ast::AstOp::Then(_, next) => elements.push(element(&next, false)?),
            ast::AstOp::Call(name, arguments) if matches!(&*name.name, "where" | "filter") => {
                let condition = expressions::from_ast(&arguments.first()?.value)?;
                let Some(Element::Event(step)) = elements.last_mut() else { return None };
                step.condition = [step.condition.take(), Some(condition)]
                    .into_iter()
                    .flatten()
                    .reduce(|all, one| Ex::bin(Binary::And, all, one));
            }
            ast::AstOp::Call(name, arguments) if &*name.name == "within" => {
                let limit = duration(&arguments.first()?.value)?;
                let Some(Element::Event(step)) = elements.last_mut() else { return None };
                *if Some(index) == of_whole { &mut whole } else { &mut step.within } = Some(limit);
            }
            _ => return None,
        }
    }
    let mut found = sequence(vec![elements], ops)?;
    if let Source::Sequence(found) = &mut found {
        found.within = found.within.or(whole);
    }
    Some(found)
}

fn input(tree: &ast::InputClause) -> Option<Input> {
    let name = tree.name.as_ref().or(tree.alias.as_ref()).unwrap_or(&tree.source);
    let condition = conjunction(&tree.conditions)?;
    Some(Input { of: tree.source.name.to_string(), name: name.name.to_string(), condition })
}

/// Takes the join's own operators out of the chain.
fn join(kind: JoinKind, inputs: &[ast::InputClause], ops: &mut Vec<ast::AstOp>) -> Option<Join> {
    let kept = match kind {
        JoinKind::Inner => Kept::Inner,
        JoinKind::Left => Kept::Left,
        JoinKind::Right => Kept::Right,
        JoinKind::Full => Kept::Full,
    };
    let mut join = Join {
        kept,
        inputs: inputs.iter().map(input).collect::<Option<_>>()?,
        on: inputs
            .iter()
            .flat_map(|input| &input.on)
            .map(|(_, on)| expressions::from_ast(on))
            .collect::<Option<_>>()?,
        window: 60 * crate::definitions::value::SECOND,
    };
    let mut windowed = false;
    for op in std::mem::take(ops) {
        match &op {
            ast::AstOp::Call(name, arguments) if &*name.name == "on" => {
                join.on.push(expressions::from_ast(&arguments.first()?.value)?);
            }
            ast::AstOp::Call(name, arguments) if &*name.name == "window" && !windowed => {
                windowed = true;
                join.window = duration(&arguments.first()?.value)?;
            }
            _ => ops.push(op),
        }
    }
    Some(join)
}

/// Takes the sequence's own operators out of the chain.
fn sequence(alternatives: Vec<Vec<Element>>, ops: &mut Vec<ast::AstOp>) -> Option<Source> {
    let mut sequence = Sequence { alternatives, ..Sequence::default() };
    let mut windowed = false;
    for op in std::mem::take(ops) {
        let (name, arguments) = match &op {
            ast::AstOp::Not(_, tree) => {
                sequence.nots.push(step(tree, false)?);
                continue;
            }
            ast::AstOp::Call(name, arguments) => (&*name.name, arguments),
            _ => {
                ops.push(op);
                continue;
            }
        };
        let argument = arguments.first().map(|argument| &argument.value);
        match name {
            "within" => sequence.within = Some(duration(argument?)?),
            "strict" => sequence.mode = Mode::Strict,
            "skip_till_any" | "stam" => sequence.mode = Mode::Any,
            "skip_till_next" | "stnm" | "longest" => {}
            "each" => sequence.each = true,
            "max_runs" => match argument?.kind {
                ExprKind::Int(most) => sequence.max_runs = Some(most as usize),
                _ => return None,
            },
            "partition_by" if !windowed => {
                for Arg { value, .. } in arguments {
                    let ExprKind::Name(key) = &value.kind else { return None };
                    sequence.keys.push(key.to_string());
                }
                // A later window uses the same keys.
                ops.push(op);
            }
            _ => {
                windowed |= matches!(name, "window" | "emit" | "select");
                ops.push(op);
            }
        }
    }
    Some(Source::Sequence(sequence))
}

/// A top-level OR of sequences gives alternatives.
fn alternatives(tree: &PatternExpr) -> Option<Vec<Vec<Element>>> {
    match &tree.kind {
        PatternExprKind::Or(members, None)
            if members.iter().any(|member| matches!(member.kind, PatternExprKind::Seq(_))) =>
        {
            members.iter().map(elements).collect()
        }
        _ => Some(vec![elements(tree)?]),
    }
}

fn elements(tree: &PatternExpr) -> Option<Vec<Element>> {
    match &tree.kind {
        PatternExprKind::Seq(members) => {
            members.iter().enumerate().map(|(place, member)| pattern_element(member, place == 0)).collect()
        }
        _ => Some(vec![pattern_element(tree, true)?]),
    }
}

fn pattern_element(tree: &PatternExpr, first: bool) -> Option<Element> {
    let steps = |members: &[PatternExpr]| {
        let step_of = |member: &PatternExpr| match &member.kind {
            PatternExprKind::Step(tree) => step(tree, false),
            _ => None,
        };
        members.iter().map(step_of).collect::<Option<Vec<_>>>()
    };
    match &tree.kind {
        PatternExprKind::Step(tree) => element(tree, first),
        PatternExprKind::And(members, None) => Some(Element::And(steps(members)?)),
        PatternExprKind::Or(members, alias) => {
            Some(Element::Or(steps(members)?, alias.as_ref().map(|alias| alias.name.to_string())))
        }
        _ => None,
    }
}

fn element(tree: &ast::SequenceStep, first: bool) -> Option<Element> {
    if let StepTarget::Group(group) = &tree.target {
        let plain = tree.quantifier.is_none() && tree.clauses.is_empty() && !tree.negated && tree.alias.is_none();
        return if plain { pattern_element(group, first) } else { None };
    }
    let step = step(tree, first)?;
    Some(if tree.negated { Element::Absence(step) } else { Element::Event(step) })
}

fn step(tree: &ast::SequenceStep, first: bool) -> Option<Step> {
    let StepTarget::Name(of) = &tree.target else { return None };
    let during = match (tree.clause("during"), tree.clauses.len()) {
        (None, 0) => None,
        (Some((_, [argument])), 1) => Some(duration(&argument.value)?),
        _ => return None,
    };
    let times = match tree.quantifier {
        Some((Quantifier::Plus, _)) => Times::Plus,
        Some((Quantifier::Star, _)) => Times::Star,
        Some((Quantifier::Optional, _)) => Times::Optional,
        // `all X` is X+, but on the first step each X on its own.
        None if tree.all && !first => Times::Plus,
        None => Times::Once,
    };
    let within = match &tree.within {
        Some((_, within)) => Some(duration(within)?),
        None => None,
    };
    Some(Step {
        of: of.name.to_string(),
        alias: tree.alias.as_ref().map(|alias| alias.name.to_string()),
        times,
        condition: conjunction(&tree.conditions)?,
        within,
        monotone: tree.monotone.first().map(|(up, _, field)| (*up, field.name.to_string())),
        clauses: Clauses { during, ..Clauses::default() },
    })
}

/// Returns `Some(None)` for an operator that does not affect results.
fn operator(op: &ast::AstOp) -> Option<Option<Op>> {
    let (name, arguments) = match op {
        ast::AstOp::EmitAs { ty, args, .. } => return Some(Some(Op::Emit(Some(ty.name.to_string()), items(args)?))),
        ast::AstOp::Call(name, arguments) => (&*name.name, arguments),
        _ => return None,
    };
    let named = |name: &str| argument(arguments, Some(name));
    let argument = arguments.first().map(|argument| &argument.value);
    Some(Some(match name {
        "where" | "filter" => Op::Where(expressions::from_ast(argument?)?, false),
        "having" => Op::Where(expressions::from_ast(argument?)?, true),
        "select" => Op::Select(items(arguments)?),
        "emit" => Op::Emit(None, items(arguments)?),
        "partition_by" => Op::PartitionBy(items(arguments)?),
        "aggregate" => Op::Aggregate(items(arguments)?),
        "window" => Op::Window(window(arguments)?),
        "distinct" => {
            let by = arguments.iter().filter(|argument| argument.name.is_none());
            let by = by.map(|argument| expressions::from_ast(&argument.value)).collect::<Option<_>>()?;
            Op::Distinct(by, named("within").map(duration).map_or(Some(None), |within| within.map(Some))?)
        }
        "limit" => match argument?.kind {
            ExprKind::Int(count) => Op::Limit(count as usize),
            _ => return None,
        },
        "first" if arguments.is_empty() => Op::Limit(1),
        "watermark" => Op::OutOfOrder(duration(named("out_of_order")?)?),
        "allowed_lateness" => Op::AllowedLateness(duration(argument?)?),
        "print" | "log" | "context" => return Some(None),
        _ => return None,
    }))
}

/// Finds the argument called `name`, or the positional one for `None`.
fn argument<'a>(arguments: &'a [Arg], name: Option<&str>) -> Option<&'a ast::AstExpr> {
    let is = |argument: &&Arg| argument.name.as_ref().map(|ident| &*ident.name) == name;
    arguments.iter().find(is).map(|argument| &argument.value)
}

/// Converts a window with `calendar:`, `time_zone:` or `offset:`.
fn calendar(arguments: &[Arg]) -> Option<Calendar> {
    let of = |name| argument(arguments, Some(name));
    let text = |name| match of(name).map(|value| &value.kind) {
        Some(ExprKind::Str(text)) => &**text,
        _ => "",
    };
    let period = match text("calendar") {
        "week" => Period::Week,
        "month" => Period::Month,
        "year" => Period::Year,
        _ => Period::Time {
            size: duration(argument(arguments, None)?)?,
            slide: of("sliding").map_or(Some(None), |slide| duration(slide).map(Some))?,
        },
    };
    let zone = match text("time_zone") {
        "" | "UTC" => None,
        name => Some(IN_2026.iter().find(|zone| zone.name == name)?),
    };
    Some(Calendar { period, offset: of("offset").map_or(Some(0), duration)?, zone })
}

fn window(arguments: &[Arg]) -> Option<Window> {
    if ["empty", "max"].into_iter().any(|name| argument(arguments, Some(name)).is_some()) {
        return None;
    }
    if ["calendar", "time_zone", "offset"].into_iter().any(|name| argument(arguments, Some(name)).is_some()) {
        return calendar(arguments).map(Window::Calendar);
    }
    if let Some(gap) = argument(arguments, Some("session")) {
        return Some(Window::Session { gap: duration(gap)? });
    }
    let size = argument(arguments, None)?;
    let slide = argument(arguments, Some("sliding"));
    let whole = |expr: &ast::AstExpr| if let ExprKind::Int(int) = expr.kind { Some(int as usize) } else { None };
    Some(match (whole(size), slide) {
        (Some(size), None) => Window::Count { size, slide: None },
        (Some(size), Some(slide)) => Window::Count { size, slide: Some(whole(slide)?) },
        (None, None) => Window::Time { size: duration(size)?, slide: None },
        (None, Some(slide)) => Window::Time { size: duration(size)?, slide: Some(duration(slide)?) },
    })
}

fn items(arguments: &[Arg]) -> Option<Vec<Item>> {
    arguments.iter().map(item).collect()
}

fn item(argument: &Arg) -> Option<Item> {
    let value = expressions::from_ast(&argument.value)?;
    let name = match (&argument.name, &value) {
        (Some(name), _) => name.name.to_string(),
        (None, Ex::Name(name) | Ex::Of(_, name)) => name.clone(),
        (None, Ex::Agg(crate::definitions::expr::Agg::Count, None)) => "count".into(),
        _ => return None,
    };
    Some(Item { name, value })
}
