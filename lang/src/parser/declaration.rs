//! Declarations other than streams and patterns.

use super::cursor::{Abort, Mode, ParseResult, Parser};
use super::message::{expected, suggest_declaration};
use super::notes::{Begins, Glue};
use crate::ast::{
    ChainKind, ConnectorDecl, ContextDecl, EventDecl, FieldDecl, FnDecl, Import, Item, Param, TypeBody, TypeDecl,
};
use crate::diagnostic::Diagnostic;
use crate::lexer::{TokenKind, quoted};
use crate::limits::NESTING_LEVELS;

impl Parser<'_> {
    /// Parses one declaration.
    pub(super) fn item(&mut self) -> ParseResult<Item> {
        self.has_blank_alias = false;
        if self.kind() == TokenKind::Word && self.kind_at(1) == TokenKind::Assign {
            return Err(self.top_level_assignment());
        }
        match self.word() {
            "event" => Ok(Item::Event(self.event()?)),
            "type" => Ok(Item::Type(self.type_declaration()?)),
            "stream" => Ok(Item::Stream(self.stream(ChainKind::Stream)?)),
            "table" => Ok(Item::Stream(self.stream(ChainKind::Table)?)),
            "view" => Ok(Item::Stream(self.stream(ChainKind::View)?)),
            "pattern" => Ok(Item::Pattern(self.pattern()?)),
            "connector" => Ok(Item::Connector(self.connector()?)),
            "context" => Ok(Item::Context(self.context()?)),
            "fn" => Ok(Item::Fn(self.function()?)),
            "let" | "var" | "const" => {
                let mode = Mode { lines: true, operators: false };
                Ok(Item::Global(self.with_mode(mode, Self::binding)?))
            }
            "import" => Ok(Item::Import(self.import()?)),
            "config" => self.config(),
            _ => Err(self.no_declaration()),
        }
    }

    fn top_level_assignment(&mut self) -> Abort {
        let message = format!("assignment to the top-level variable {} is not supported yet", self.word());
        let diagnostic = Diagnostic::new("E0903", self.token().span, message);
        self.report(diagnostic.help("use an aggregate, or a var inside of a fn, to keep mutable state"))
    }

    fn no_declaration(&mut self) -> Abort {
        let token = self.token();
        if matches!(self.word(), "if" | "for" | "while" | "return" | "break" | "continue" | "emit" | "elif" | "else") {
            let message = format!("{} is not allowed at top level", self.word());
            let help = match self.word() {
                "for" => "a for that repeats declarations begins in column 0; other loops belong in a fn",
                "emit" => "as a stream's operator it is .emit(…); as a statement it belongs in a fn",
                _ => "statements belong in a fn",
            };
            return self.report(Diagnostic::new("E0111", token.span, message).help(help));
        }
        let follows = self.kind_at(1);
        let suggestion = suggest_declaration(self.word());
        if let (
            Some(suggestion),
            TokenKind::Word | TokenKind::Str | TokenKind::OpenBrace | TokenKind::Colon | TokenKind::Star,
        ) = (suggestion, follows)
        {
            let diagnostic = expected("a declaration", &token, self.text);
            return self.report(diagnostic.help(format!("did you mean {suggestion}?")));
        }
        if token.kind == TokenKind::Word
            && matches!(follows, TokenKind::OpenParen | TokenKind::OpenBracket | TokenKind::Dot)
        {
            let diagnostic = Diagnostic::new("E0111", token.span, "an expression is not allowed at top level");
            return self.report(diagnostic.help("statements belong in a fn; a stream's operators begin with ."));
        }
        if self.continues_condition() {
            let help = "a condition without brackets ends before the next `.name(`: write where (name.len() > 1)";
            return self.fail_with("a declaration", help);
        }
        if self.word() == "where" {
            let help = "the members of a group have conditions, not the group: (B where v > 1 OR C where v > 1) as x";
            return self.fail_with("a declaration", help);
        }
        if matches!(self.word(), "within" | "WITHIN") {
            return self.fail_with("a declaration", "in a stream it is an operator: .within(5s)");
        }
        let foreign = expected("a declaration", &token, self.text);
        if foreign.help.is_some() {
            return self.report(foreign);
        }
        self.fail_with(
            "a declaration",
            "declarations begin with stream, event, table, view, pattern, fn, let, const, connector, type, context, import",
        )
    }

    /// Returns whether a binary operator follows the `)` of a call that was parsed as a stream operator, as in
    /// `where name.len() > 1`.
    fn continues_condition(&self) -> bool {
        use TokenKind::{EqEq, Ge, Gt, Le, Lt, Minus, NotEq, Percent, Plus, QuestionQuestion, Slash, Star};
        let operator = matches!(
            self.kind(),
            EqEq | NotEq | Lt | Le | Gt | Ge | Plus | Minus | Star | Slash | Percent | QuestionQuestion
        );
        let word = matches!(self.word(), "and" | "or" | "in" | "is" | "not");
        self.at > 0 && self.tokens[self.at - 1].kind == TokenKind::CloseParen && (operator || word)
    }

    fn event(&mut self) -> ParseResult<EventDecl> {
        let header = self.at;
        self.bump();
        let name = self.name("the event's name")?;
        let extends = if self.eat_word("extends") { Some(self.name("an event")?) } else { None };
        Ok(EventDecl { name, extends, fields: self.fields(header, "`:` or `{`")? })
    }

    fn type_declaration(&mut self) -> ParseResult<TypeDecl> {
        let header = self.at;
        self.bump();
        let name = self.name("the type's name")?;
        let body = if self.eat(TokenKind::Eq) {
            TypeBody::Alias(self.type_expr()?)
        } else {
            TypeBody::Struct(self.fields(header, "`=`, `:` or `{`")?)
        };
        Ok(TypeDecl { name, body })
    }

    /// Parses fields in braces, after a colon, or in an indented block.
    fn fields(&mut self, header: usize, what: &str) -> ParseResult<Vec<FieldDecl>> {
        let mut fields = Vec::new();
        if self.kind() == TokenKind::OpenBrace {
            self.glue(Glue::Padded);
            self.bracketed(TokenKind::OpenBrace, what, |p| {
                while !p.eat(TokenKind::CloseBrace) {
                    fields.push(p.field("a field or `}`")?);
                    p.eat(TokenKind::Comma);
                }
                p.glue_at(p.at - 1, Glue::Padded);
                Ok(())
            })?;
            return Ok(fields);
        }
        self.expect(TokenKind::Colon, what)?;
        if self.kind() != TokenKind::End && !self.is_first_of_line() {
            fields.push(self.field("a field")?);
            while self.eat(TokenKind::Comma) || self.kind_at(1) == TokenKind::Colon && !self.is_first_of_line() {
                fields.push(self.field("a field")?);
            }
            return Ok(fields);
        }
        self.block(header, |p| {
            fields.push(p.field("a field")?);
            p.eat(TokenKind::Comma);
            while matches!(p.kind(), TokenKind::Word | TokenKind::QuotedName | TokenKind::Str) && !p.is_first_of_line()
            {
                fields.push(p.field("a field")?);
                p.eat(TokenKind::Comma);
            }
            Ok(())
        })?;
        Ok(fields)
    }

    /// Parses a field. Like a JSON key, a quoted name may contain any characters.
    fn field(&mut self, what: &str) -> ParseResult<FieldDecl> {
        let token = self.token();
        let name = if token.kind == TokenKind::Str {
            self.quoted_field_name(what, &quoted::value(self.token_text(&token)))?
        } else {
            self.field_name(what)?
        };
        self.expect(TokenKind::Colon, "`:`")?;
        Ok(FieldDecl { name, ty: self.type_expr()? })
    }

    fn connector(&mut self) -> ParseResult<ConnectorDecl> {
        self.bump();
        let name = self.name("the connector's name")?;
        self.expect(TokenKind::Eq, "`=`")?;
        let kind = self.name("a kind of connector")?;
        Ok(ConnectorDecl { name, kind, args: self.args()? })
    }

    fn context(&mut self) -> ParseResult<ContextDecl> {
        self.bump();
        let name = self.name("the context's name")?;
        let mut cores = None;
        if self.kind() == TokenKind::OpenParen {
            self.glue(Glue::Call);
            cores = Some(self.bracketed(TokenKind::OpenParen, "`(`", |p| {
                p.expect_word("cores")?;
                p.expect(TokenKind::Colon, "`:`")?;
                let cores = p.expr()?;
                p.eat(TokenKind::Comma);
                p.expect(TokenKind::CloseParen, "`)`")?;
                Ok(cores)
            })?);
        }
        Ok(ContextDecl { name, cores })
    }

    fn function(&mut self) -> ParseResult<FnDecl> {
        let header = self.at;
        self.bump();
        let name = self.name("the function's name")?;
        self.glue(Glue::Call);
        let params = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            p.list(TokenKind::CloseParen, "`,` or `)`", |p| {
                let name = p.name("a parameter or `)`")?;
                let ty = if p.eat(TokenKind::Colon) { Some(p.type_expr()?) } else { None };
                Ok(Param { name, ty })
            })
        })?;
        let ret = if self.eat(TokenKind::Arrow) { Some(self.type_expr()?) } else { None };
        if self.kind() == TokenKind::OpenBrace {
            return Err(self.fail_with("`:`", "write the body after a colon, or in indented lines below it"));
        }
        if self.kind() != TokenKind::Colon {
            return Err(self.fail(if ret.is_some() { "`:`" } else { "`:` or `->`" }));
        }
        Ok(FnDecl { name, params, ret, body: self.body(header)? })
    }

    fn import(&mut self) -> ParseResult<Import> {
        self.bump();
        if self.word() == "fn" {
            return Err(self.unsupported_import("import fn", "import the whole file: import \"file.vpl\""));
        }
        let token = self.expect(TokenKind::Str, "a file name in quotes")?;
        if self.word() == "as" {
            return Err(self.unsupported_import("import … as", "imported names are used without a prefix"));
        }
        Ok(Import { path: quoted::value(self.token_text(&token)).into(), span: token.span })
    }

    fn unsupported_import(&mut self, what: &str, help: &str) -> Abort {
        let diagnostic = Diagnostic::new("E0902", self.token().span, format!("{what} is not supported yet"));
        self.report(diagnostic.help(help))
    }

    /// Parses `config … { … }` or `config …:` with a block, and discards the contents.
    fn config(&mut self) -> ParseResult<Item> {
        let header = self.at;
        let word = self.bump();
        if self.kind() == TokenKind::Word && !self.begins_declaration() {
            self.bump();
        }
        match self.kind() {
            TokenKind::OpenBrace => {
                let open = self.at;
                self.skip_balanced()?;
                self.glue_as_is(open + 1..self.at);
            }
            TokenKind::Colon => {
                self.bump();
                self.skip_block(header)?;
            }
            _ => return Err(self.fail("`:` or `{`")),
        }
        Ok(Item::Config(word.span))
    }

    /// Skips from an opening bracket to the matching closing one.
    pub(super) fn skip_balanced(&mut self) -> ParseResult<()> {
        let mut open = Vec::new();
        loop {
            let close = match self.kind() {
                TokenKind::OpenParen => Some((TokenKind::CloseParen, "`)`")),
                TokenKind::OpenBracket => Some((TokenKind::CloseBracket, "`]`")),
                TokenKind::OpenBrace => Some((TokenKind::CloseBrace, "`}`")),
                _ => None,
            };
            match (close, open.last()) {
                (Some(close), _) => {
                    if self.depth as usize + open.len() == NESTING_LEVELS as usize {
                        let span = self.token().span;
                        self.depth = NESTING_LEVELS;
                        self.enter(span)?;
                    }
                    open.push(close);
                }
                (None, Some((close, _))) if self.kind() == *close => {
                    open.pop();
                }
                (None, Some((_, what))) if self.kind() == TokenKind::End || self.is_close() => {
                    return Err(self.fail(what));
                }
                _ => {}
            }
            self.bump();
            if open.is_empty() {
                return Ok(());
            }
        }
    }

    fn is_close(&self) -> bool {
        matches!(self.kind(), TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace)
    }

    /// Skips the rest of the line after a colon, or the indented block below it.
    fn skip_block(&mut self, header: usize) -> ParseResult<()> {
        let first = self.at;
        if self.kind() != TokenKind::End && !self.is_first_of_line() {
            while self.kind() != TokenKind::End && !self.is_first_of_line() {
                self.bump();
            }
        } else {
            let outer = self.indent(self.tokens[header].line).len();
            self.block(header, |p| {
                p.bump();
                while p.kind() != TokenKind::End && (!p.is_first_of_line() || p.indent(p.token().line).len() > outer) {
                    if p.is_first_of_line() {
                        p.begins(Begins::Skipped { header, first });
                    }
                    p.bump();
                }
                Ok(())
            })?;
        }
        self.glue_as_is(first..self.at);
        Ok(())
    }
}
