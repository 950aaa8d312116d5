//! Completion, hover, definitions, references, the outline, renaming, formatting and quick fixes.

use super::documents::{Documents, diagnostic};
use super::protocol::{DocumentParams, LspPosition, LspRange};
use super::{documentation, functions, signature_help};
use rarog_lang::analysis::{Analysis, Completion, CompletionKind, analyze, complete, word_before};
use rarog_lang::compile::CompileOptions;
use rarog_lang::diagnostic::Diagnostic;
use rarog_lang::format::format;
use rarog_lang::render::SourceText;
use rarog_lang::span::Span;
use serde_json::{Value, json};
use std::collections::BTreeMap;

struct EditorRequest<'r> {
    documents: &'r Documents,
    params: &'r DocumentParams,
    text: &'r str,
    offset: usize,
    options: &'r CompileOptions<'r>,
}

/// Returns `None` for an unknown method.
pub fn answer(documents: &Documents, method: &str, params: Value) -> Option<Result<Value, String>> {
    let handler: fn(&EditorRequest) -> Result<Value, String> = match method.strip_prefix("textDocument/")? {
        "completion" => |request| Ok(request.completions()),
        "hover" => |request| Ok(request.hover()),
        "signatureHelp" => |request| Ok(signature_help::at(request.text, request.offset).into()),
        "definition" => |request| Ok(request.definitions()),
        "references" => |request| Ok(request.references()),
        "documentSymbol" => |request| Ok(request.outline()),
        "rename" => |request| request.rename(),
        "formatting" => |request| Ok(request.formatting()),
        "codeAction" => |request| Ok(request.quick_fixes()),
        _ => return None,
    };
    let params =
        serde_json::from_value::<DocumentParams>(params).map_err(|error| format!("invalid parameters: {error}"));
    Some(params.and_then(|params| {
        let document = documents.get(&params.text_document.uri)?;
        let text = &*document.text;
        let offset = params.position.offset(&document.text);
        documents.with_options(document, |options| {
            handler(&EditorRequest { documents, params: &params, text, offset, options })
        })
    }))
}

fn markdown(text: String) -> Value {
    json!({"kind": "markdown", "value": text})
}

impl EditorRequest<'_> {
    fn analysis(&self) -> Analysis {
        analyze(self.text, self.options)
    }

    fn uri(&self, analysis: &Analysis, span: Span) -> String {
        self.documents.uri_of(&analysis.sources[usize::from(span.file)].name)
    }

    fn location(&self, analysis: &Analysis, span: Span) -> Value {
        json!({"uri": self.uri(analysis, span), "range": LspRange::of(&analysis.sources, span)})
    }

    fn edit(&self, analysis: &Analysis, places: &[Span], text: &str) -> Value {
        let mut changes: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for of_file in places.chunk_by(|a, b| a.file == b.file) {
            let edits =
                of_file.iter().map(|span| json!({"range": LspRange::of(&analysis.sources, *span), "newText": text}));
            changes.entry(self.uri(analysis, of_file[0])).or_default().extend(edits);
        }
        json!({"changes": changes})
    }

    fn completions(&self) -> Value {
        let enclosing = signature_help::enclosing_operator(&self.text[..self.offset]);
        let item = |(order, completion): (usize, Completion)| {
            // The numbers of the protocol's `CompletionItemKind`.
            let (kind, documentation) = match completion.kind {
                CompletionKind::Operator => (2, documentation::of_operator(&completion.name).map(String::from)),
                CompletionKind::Function => (3, functions::describe(&completion.name, enclosing)),
                CompletionKind::Name => (5, None),
                CompletionKind::Parameter => (10, None),
                CompletionKind::Keyword => (14, None),
            };
            let mut item = json!({"label": completion.name, "kind": kind, "insertText": completion.text(), "sortText": format!("{order:05}")});
            if let Some(text) = documentation {
                item["documentation"] = markdown(text);
            }
            item
        };
        complete(self.text, self.offset, self.options).into_iter().enumerate().map(item).collect()
    }

    fn hover(&self) -> Value {
        let analysis = self.analysis();
        let after =
            self.text[self.offset..].trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
        let end = self.text.len() - after.len();
        let word = word_before(self.text, end);
        let text = match analysis.symbol_at(self.offset as u32) {
            Some(symbol) => {
                let declaration = symbol
                    .definitions
                    .first()
                    .map(|span| declaration(&analysis.sources[usize::from(span.file)], *span));
                let name = analysis.text(symbol.span);
                let (line, comment) = declaration.unwrap_or((name, String::new()));
                let shown = symbol.ty.map_or_else(|| line.into(), |ty| format!("{name}: {ty}"));
                Some(format!("```vpl\n{shown}\n```\n{comment}"))
            }
            None if after.starts_with('(') => {
                let operator =
                    documentation::of_operator(word).filter(|_| self.text[..end - word.len()].ends_with('.'));
                let enclosing = signature_help::enclosing_operator(&self.text[..end]);
                // In the arguments of an operator, `.filter(` is a method call.
                let function =
                    functions::describe(word, enclosing).filter(|_| operator.is_none() || enclosing.is_some());
                function.or_else(|| operator.map(String::from))
            }
            None => None,
        };
        text.map_or(Value::Null, |text| json!({"contents": markdown(text)}))
    }

    fn definitions(&self) -> Value {
        let analysis = self.analysis();
        let definitions = analysis.symbol_at(self.offset as u32).into_iter().flat_map(|symbol| symbol.definitions);
        definitions.map(|span| self.location(&analysis, span)).collect()
    }

    fn references(&self) -> Value {
        let analysis = self.analysis();
        let mut symbols = analysis.references(self.offset as u32);
        symbols.retain(|symbol| self.params.context.include_declaration || !symbol.definitions.contains(&symbol.span));
        symbols.iter().map(|symbol| self.location(&analysis, symbol.span)).collect()
    }

    fn outline(&self) -> Value {
        let analysis = self.analysis();
        let symbol = |name: Span| {
            let keyword = declaration(&analysis.sources[0], name).0.split(' ').next().unwrap_or_default();
            // The numbers of the protocol's `SymbolKind`.
            let kind = match keyword {
                "event" | "type" => 23,
                "fn" => 12,
                "let" | "const" => 14,
                "connector" | "context" => 2,
                _ => 13,
            };
            let range = LspRange::of(&analysis.sources, name);
            json!({"name": analysis.text(name), "detail": keyword, "kind": kind, "range": range, "selectionRange": range})
        };
        analysis.declarations().into_iter().map(symbol).collect()
    }

    fn rename(&self) -> Result<Value, String> {
        let analysis = self.analysis();
        let name = &self.params.new_name;
        let places = analysis.rename(self.offset as u32, name, self.options).map_err(|error| error.to_string())?;
        Ok(self.edit(&analysis, &places, name))
    }

    /// A program with a syntax error is left as it is; its diagnostics say why.
    fn formatting(&self) -> Value {
        let end = LspPosition::of(&SourceText::new(String::new(), self.text.into()), self.text.len() as u32);
        let formatted = format(self.text).ok().filter(|formatted| formatted != self.text);
        formatted
            .into_iter()
            .map(|text| json!({"range": LspRange { end, ..LspRange::default() }, "newText": text}))
            .collect()
    }

    fn quick_fixes(&self) -> Value {
        let analysis = self.analysis();
        let requested = self.params.range;
        let fix = |problem: &Diagnostic| {
            let range = LspRange::of(&analysis.sources, problem.span);
            let name = analysis
                .fix(problem)
                .filter(|_| problem.span.file == 0 && range.start <= requested.end && requested.start <= range.end)?;
            Some(json!({
                "title": format!("Change to {name}"),
                "kind": "quickfix",
                "isPreferred": true,
                "diagnostics": [diagnostic(&analysis, problem)],
                "edit": self.edit(&analysis, &[problem.span], name),
            }))
        };
        analysis.diagnostics.iter().filter_map(fix).collect()
    }
}

/// Returns the line that declares a name, and the comment above it.
fn declaration(source: &SourceText, name: Span) -> (&str, String) {
    let start = source.text[..name.start as usize].rfind('\n').map_or(0, |end| end + 1);
    let mut comment: Vec<&str> =
        source.text[..start].lines().rev().map_while(|line| line.trim().strip_prefix('#')).collect();
    comment.reverse();
    (source.text[start..].lines().next().unwrap_or_default().trim(), comment.concat().trim().into())
}
