//! Go-to-definition and renaming.
//!
//! The checker classifies each name in an expression. A field is then traced upstream through the syntax tree to the
//! item or event that defines it.

use super::{Analysis, analyze, declared_name, is_name};
use crate::ast::{
    Arg, AstOp, ExprKind, FieldDecl, Ident, Item, PatternExpr, PatternExprKind, SequenceStep, StepClause, StepTarget,
    StreamDecl, StreamSource, TypeBody,
};
use crate::check::name_log::{NameMeaning, NameUse};
use crate::check::types;
use crate::compile::CompileOptions;
use crate::field_name::unquoted;
use crate::lexer::{OriginMap, Token, TokenKind, lex};
use crate::span::Span;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The operators whose named arguments define fields.
const DEFINING: [&str; 8] =
    ["trend_aggregate", "select", "emit", "aggregate", "remember", "partition_by", "group_by", "key"];

/// An occurrence of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Symbol {
    pub span: Span,
    /// A field of merged streams can have several.
    pub definitions: Vec<Span>,
    pub ty: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenameError {
    #[error("there is no declared name here")]
    NotDeclared,
    #[error("{0} is not a valid name")]
    InvalidName(String),
    #[error("line {0} reads this field from several sources or in a function; rename it by hand")]
    Ambiguous(usize),
    #[error("the program would get a new problem: {0}")]
    Breaks(String),
}

/// An event, stream, table or pattern that a declaration reads, with its alias.
type AliasedSource<'a> = (&'a Ident, Option<&'a Ident>);

struct Resolver<'a> {
    analysis: &'a Analysis,
    /// Keyed by the span of the item's name.
    items: BTreeMap<Span, &'a Item>,
    by_name: HashMap<&'a str, &'a Item>,
}

impl Analysis {
    /// Returns all occurrences of names that have a definition or a type.
    pub fn symbols(&self) -> Vec<Symbol> {
        let named = self.loaded.items().into_iter().filter_map(|item| Some((declared_name(item)?, item)));
        let (items, by_name) = named.map(|(name, item)| ((name.span, item), (&*name.name, item))).unzip();
        let resolver = Resolver { analysis: self, items, by_name };
        let mut symbols = BTreeMap::new();
        let mut add = |span, definitions, ty| _ = symbols.entry(span).or_insert(Symbol { span, definitions, ty });
        for name in &self.names.uses {
            add(name.span, resolver.definitions(name), name.ty.as_ref().map(|ty| types::name(ty).to_string()));
            if let NameMeaning::Local(declaration) = name.kind {
                add(declaration, vec![declaration], name.ty.as_ref().map(|ty| types::name(ty).to_string()));
            }
        }
        for item in resolver.items.values() {
            for name in defined_in(item) {
                add(name.span, vec![name.span], None);
            }
        }
        for (file, source) in (0..).zip(&self.sources) {
            let tokens =
                lex(&source.text, &OriginMap::identity(file, source.text.len() as u32), &mut Vec::new()).tokens;
            for around in tokens.windows(3).filter(|around| around[1].kind == TokenKind::Word) {
                if let Some(definition) = resolver.resolve_word(around) {
                    add(around[1].span, vec![definition], None);
                }
            }
        }
        symbols.into_values().filter(|symbol| is_name(self.text(symbol.span))).collect()
    }

    /// Returns the name at a byte offset of the program.
    pub fn symbol_at(&self, offset: u32) -> Option<Symbol> {
        at(&self.symbols(), offset).cloned()
    }

    /// Returns the occurrences of the name at a byte offset of the program, including its definitions.
    pub fn references(&self, offset: u32) -> Vec<Symbol> {
        let mut symbols = self.symbols();
        let definitions = at(&symbols, offset).map(|chosen| chosen.definitions.clone()).unwrap_or_default();
        symbols.retain(|symbol| symbol.definitions.iter().any(|span| definitions.contains(span)));
        symbols
    }

    /// Returns the spans to replace in order to rename the symbol at `offset`. `options` must match those of the
    /// analysis.
    pub fn rename(&self, offset: u32, name: &str, options: &CompileOptions) -> Result<Vec<Span>, RenameError> {
        if !is_name(name) {
            return Err(RenameError::InvalidName(name.into()));
        }
        let symbols = self.symbols();
        let chosen = at(&symbols, offset).ok_or(RenameError::NotDeclared)?;
        let definition = chosen.definitions.first().ok_or(RenameError::NotDeclared)?;
        let is_in_function = |span: Span| {
            let before =
                self.loaded.items().into_iter().filter(|item| declared_name(item).is_some_and(|of| of.span < span));
            matches!(before.max_by_key(|item| declared_name(item).map(|of| of.span)), Some(Item::Fn(_)))
        };
        let is_ambiguous = |symbol: &&Symbol| match symbol.definitions.len() {
            0 => unquoted(self.text(symbol.span)) == unquoted(self.text(chosen.span)) && is_in_function(symbol.span),
            count => count > 1 && symbol.definitions.contains(definition),
        };
        if let Some(Symbol { span, .. }) = symbols.iter().find(is_ambiguous) {
            return Err(RenameError::Ambiguous(self.sources[usize::from(span.file)].position(span.start).line));
        }
        let spans: Vec<Span> = symbols.iter().filter(|of| of.definitions == [*definition]).map(|of| of.span).collect();
        self.check_rename(&spans, name, options)?;
        Ok(spans)
    }

    /// Rechecks the renamed program: names in strings are not renamed, and the new name may be taken or shadow another.
    fn check_rename(&self, spans: &[Span], name: &str, options: &CompileOptions) -> Result<(), RenameError> {
        let mut texts: Vec<String> = self.sources.iter().map(|source| source.text.clone()).collect();
        for place in spans.iter().rev() {
            texts[usize::from(place.file)].replace_range(place.start as usize..place.end as usize, name);
        }
        let read = |importing: &str, path: &str| {
            let (found, text) = options.imports.ok_or("imports are not available here")?(importing, path)?;
            let edited = self.sources.iter().position(|source| source.name == found).map(|file| texts[file].clone());
            Ok((found, edited.unwrap_or(text)))
        };
        let renamed = analyze(&texts[0], &CompileOptions { imports: Some(&read), ..options.clone() });
        let count = |of: &Analysis, code| of.diagnostics.iter().filter(|problem| problem.code == code).count();
        if let Some(new) = renamed.diagnostics.iter().find(|new| count(&renamed, new.code) > count(self, new.code)) {
            return Err(RenameError::Breaks(new.message.clone()));
        }
        let bindings = |of: &Analysis| -> Vec<Option<usize>> {
            let symbols = of.symbols();
            let index = |span: &Span| symbols.binary_search_by_key(span, |symbol| symbol.span).ok();
            symbols.iter().map(|symbol| index(symbol.definitions.first()?)).collect()
        };
        if bindings(self) == bindings(&renamed) {
            Ok(())
        } else {
            Err(RenameError::Breaks(format!("{name} already means something else")))
        }
    }
}

fn at(symbols: &[Symbol], offset: u32) -> Option<&Symbol> {
    symbols.iter().find(|symbol| symbol.span.file == 0 && (symbol.span.start..=symbol.span.end).contains(&offset))
}

impl<'a> Resolver<'a> {
    fn item_at(&self, span: Span) -> Option<&'a Item> {
        self.items.range(..=span).next_back().filter(|(name, _)| name.file == span.file).map(|(_, item)| *item)
    }

    fn top_level(&self, name: &str) -> Option<Span> {
        Some(declared_name(self.by_name.get(name)?)?.span)
    }

    /// Resolves a word that is not part of an expression, or is called.
    fn resolve_word(&self, around: &[Token]) -> Option<Span> {
        let [before, word, after] = around else { return None };
        let name = self.analysis.text(word.span);
        let keyword = self.analysis.text(before.span);
        let is_callable = matches!(self.by_name.get(name)?, Item::Fn(_) | Item::Global(_));
        let is_reference = match after.kind {
            TokenKind::OpenParen => {
                is_callable && (before.kind != TokenKind::Dot || crate::check::operator_names().all(|of| of != name))
            }
            TokenKind::Colon => keyword == "extends" || before.kind == TokenKind::Arrow,
            _ => !is_callable && before.kind != TokenKind::Dot,
        };
        self.top_level(name).filter(|_| is_reference)
    }

    fn definitions(&self, name: &NameUse) -> Vec<Span> {
        let text = unquoted(self.analysis.text(name.span));
        let item = self.item_at(name.span);
        let sources = item.map(|item| self.sources(item)).unwrap_or_default();
        let aliased = |wanted: &str| {
            let aliases = sources.iter().filter_map(|(source, alias)| Some((&*source.name, (*alias)?)));
            aliases.chain(item.into_iter().flat_map(lookups)).find(|(_, alias)| *alias.name == *wanted)
        };
        let mut found = Vec::new();
        match name.kind {
            NameMeaning::Local(declaration) => found.push(declaration),
            NameMeaning::Global => found.extend(self.top_level(text)),
            NameMeaning::Object => found.extend(aliased(text).map(|(_, alias)| alias.span).or(self.top_level(text))),
            NameMeaning::Member(receiver) => {
                let receiver = self.analysis.text(receiver).trim_start_matches("prev(");
                let receiver = receiver.split(|ch| !super::is_name_char(ch)).next().unwrap_or_default();
                let source = aliased(receiver).map_or(receiver, |(source, _)| source);
                self.collect_field_definitions(vec![source], text, &mut found);
            }
            NameMeaning::Field => match item.and_then(|item| defining_item(item, text, name.span.start)) {
                Some(definition) => found.push(definition),
                None => {
                    let in_step =
                        item.and_then(|item| step_at(item, name.span.start)).map(|source| vec![&*source.name]);
                    let all = || sources.iter().map(|(source, _)| &*source.name).collect();
                    self.collect_field_definitions(in_step.unwrap_or_else(all), text, &mut found);
                }
            },
        }
        found
    }

    /// Adds the definitions of a field of these events and streams.
    fn collect_field_definitions<'n>(&self, mut sources: Vec<&'n str>, field: &str, found: &mut Vec<Span>)
    where
        'a: 'n,
    {
        let mut seen = HashSet::new();
        while let Some(source) = sources.pop() {
            let Some(item) = self.by_name.get(source).filter(|_| seen.insert(source)) else { continue };
            match (defining_item(item, field, u32::MAX), item) {
                (Some(definition), _) => found.push(definition),
                (None, Item::Event(event)) => sources.extend(event.extends.iter().map(|parent| &*parent.name)),
                (None, item) => sources.extend(self.sources(item).into_iter().map(|(source, _)| &*source.name)),
            }
        }
    }

    /// Returns the sources of a declaration, including the steps of the patterns that it uses.
    fn sources(&self, item: &'a Item) -> Vec<AliasedSource<'a>> {
        let mut sources = own_sources(item);
        let patterns = sources.iter().filter_map(|(source, _)| self.by_name.get(&*source.name));
        let steps: Vec<_> =
            patterns.filter(|of| matches!(of, Item::Pattern(_))).flat_map(|of| own_sources(of)).collect();
        sources.extend(steps);
        sources
    }
}

fn declared_fields(item: &Item) -> &[FieldDecl] {
    match item {
        Item::Event(event) => &event.fields,
        Item::Type(of) => match &of.body {
            TypeBody::Struct(fields) => fields,
            TypeBody::Alias(_) => &[],
        },
        _ => &[],
    }
}

/// Returns the arguments of each operator that defines fields, and the offset from which these are visible.
fn defining_operators(stream: &StreamDecl) -> impl DoubleEndedIterator<Item = (&[Arg], u32)> {
    let end = |args: &[Arg]| args.last().map_or(0, |last| last.value.span.end);
    stream.ops.iter().filter_map(move |op| match op {
        AstOp::Call(word, args) if &*word.name == "remember" => Some((&args[..], word.span.end)),
        AstOp::Call(word, args) if DEFINING.contains(&&*word.name) => Some((&args[..], end(args))),
        AstOp::EmitAs { args, .. } => Some((&args[..], end(args))),
        _ => None,
    })
}

/// Returns the declared field or the last item of this name that is visible at an offset.
fn defining_item(item: &Item, field: &str, offset: u32) -> Option<Span> {
    let is_match = |name: &&Ident| *name.name == *field;
    let Item::Stream(stream) = item else {
        return declared_fields(item).iter().map(|of| &of.name).find(is_match).map(|name| name.span);
    };
    let visible = defining_operators(stream).rev().filter(|(_, from)| *from <= offset);
    visible.flat_map(|(args, _)| args).flat_map(|arg| &arg.name).find(is_match).map(|name| name.span)
}

/// Returns the names that a declaration introduces, other than locals.
fn defined_in(item: &Item) -> Vec<&Ident> {
    let mut names: Vec<&Ident> = declared_name(item).into_iter().collect();
    names.extend(declared_fields(item).iter().map(|field| &field.name));
    names.extend(own_sources(item).into_iter().filter_map(|(_, alias)| alias));
    names.extend(lookups(item).map(|(_, alias)| alias));
    if let Item::Stream(stream) = item {
        names.extend(defining_operators(stream).flat_map(|(args, _)| args).flat_map(|arg| &arg.name));
    }
    names
}

fn steps(item: &Item) -> Vec<(&SequenceStep, Option<&Ident>)> {
    let (mut steps, mut patterns): (Vec<_>, Vec<&PatternExpr>) = Default::default();
    match item {
        Item::Pattern(pattern) => patterns.push(&pattern.expr),
        Item::Stream(stream) => {
            match &stream.source {
                StreamSource::Step(step) => steps.push((&**step, None)),
                StreamSource::Sequence(_, named) => steps.extend(named.iter().map(|(name, step)| (step, Some(name)))),
                StreamSource::Pattern(pattern) => patterns.push(pattern),
                _ => {}
            }
            steps.extend(stream.ops.iter().filter_map(|op| match op {
                AstOp::Then(_, step) | AstOp::Not(_, step) => Some((step, None)),
                _ => None,
            }));
        }
        _ => {}
    }
    let mut visited = 0;
    while visited < steps.len() || !patterns.is_empty() {
        match patterns.pop().map(|pattern| &pattern.kind) {
            Some(PatternExprKind::Step(step)) => steps.push((step, None)),
            Some(PatternExprKind::Seq(parts) | PatternExprKind::And(parts, _) | PatternExprKind::Or(parts, _)) => {
                patterns.extend(parts);
            }
            None => {
                let (step, _) = steps[visited];
                visited += 1;
                if let StepTarget::Group(group) = &step.target {
                    patterns.push(group);
                }
                steps.extend(step.clauses.iter().filter_map(|clause| match clause {
                    StepClause::Until(_, until) => Some((&**until, None)),
                    StepClause::Call(..) => None,
                }));
            }
        }
    }
    steps
}

fn target(step: &SequenceStep) -> Option<&Ident> {
    match &step.target {
        StepTarget::Name(name) => Some(name),
        StepTarget::Group(_) => None,
    }
}

/// Returns the source of the innermost step whose text contains an offset.
fn step_at(item: &Item, offset: u32) -> Option<&Ident> {
    let around = steps(item).into_iter().filter(|(step, _)| (step.span.start..step.span.end).contains(&offset));
    target(around.max_by_key(|(step, _)| step.span.start)?.0)
}

fn own_sources(item: &Item) -> Vec<AliasedSource<'_>> {
    let named = steps(item).into_iter().filter_map(|(step, name)| Some((target(step)?, step.alias.as_ref().or(name))));
    let mut sources: Vec<AliasedSource> = named.collect();
    match item {
        Item::Stream(StreamDecl {
            source: StreamSource::Merge(_, inputs) | StreamSource::Join(_, _, inputs), ..
        }) => {
            sources.extend(inputs.iter().map(|input| (&input.source, input.alias.as_ref().or(input.name.as_ref()))));
        }
        Item::Stream(StreamDecl { source: StreamSource::Late(_, of), .. }) => sources.push((of, None)),
        _ => {}
    }
    sources
}

/// Returns the table and the alias of each `.lookup`.
fn lookups(item: &Item) -> impl Iterator<Item = (&str, &Ident)> {
    let ops = if let Item::Stream(stream) = item { &stream.ops[..] } else { &[] };
    ops.iter().filter_map(|op| match op {
        AstOp::Call(word, args) if &*word.name == "lookup" => match args.first()? {
            Arg { name: Some(alias), value } => match &value.kind {
                ExprKind::Name(table) => Some((&**table, alias)),
                _ => None,
            },
            _ => None,
        },
        _ => None,
    })
}
