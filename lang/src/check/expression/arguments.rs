//! Binds arguments to parameters, by position and then by name.

use super::Expressions;
use crate::ast::{Arg, Ident};
use crate::diagnostic::Diagnostic;

/// Arguments in parameter order.
#[derive(Debug)]
pub struct BoundArgs<'e> {
    /// One per parameter.
    pub args: Vec<Option<&'e Arg>>,
    /// Arguments that match no parameter. They are already reported, but their values must still be checked.
    pub unbound: Vec<&'e Arg>,
    /// Whether binding succeeded without errors.
    pub ok: bool,
}

/// The parameters of a call or operator.
#[derive(Clone, Copy, Debug)]
pub struct Parameters<'p> {
    /// The names, in positional order.
    pub names: &'p [&'p str],
    /// The number of parameters that may be passed by position. The rest must be named.
    pub positional: usize,
    /// The number of leading parameters that are required.
    pub required: usize,
    /// The number of leading parameters that are already bound (a method's receiver).
    pub given: usize,
}

impl Expressions<'_> {
    /// Binds arguments to parameters. Reports E0303 (wrong arity), E0304 (unknown parameter) and E0217 (duplicate).
    pub fn bind<'e>(&mut self, callee: &Ident, parameters: Parameters, args: &'e [Arg]) -> BoundArgs<'e> {
        let Parameters { names, positional, required, given } = parameters;
        let mut bound = BoundArgs { args: vec![None; names.len()], unbound: Vec::new(), ok: true };
        let mut position = given;
        let by_position = given + args.iter().filter(|arg| arg.name.is_none()).count();
        for arg in args {
            let index = match &arg.name {
                None => {
                    position += 1;
                    (position <= positional).then_some(position - 1)
                }
                Some(name) => {
                    let index = names.iter().position(|known| **known == *name.name);
                    if index.is_none() {
                        self.unknown_parameter(callee, name, names);
                        bound.ok = false;
                    }
                    index
                }
            };
            match index {
                Some(index) if index >= given && bound.args[index].is_none() => bound.args[index] = Some(arg),
                Some(index) => {
                    let span = arg.name.as_ref().map_or(arg.value.span, |name| name.span);
                    let message = format!("parameter {} is given twice", names[index]);
                    self.report(Diagnostic::new("E0217", span, message));
                    bound.ok = false;
                    bound.unbound.push(arg);
                }
                None => bound.unbound.push(arg),
            }
        }
        let missing = (given..required).any(|index| bound.args[index].is_none());
        if by_position > positional || (missing && bound.ok) {
            self.report_arity(callee, parameters, given + args.len());
            bound.ok = false;
        }
        bound
    }

    fn unknown_parameter(&mut self, callee: &Ident, name: &Ident, names: &[&str]) {
        let message = format!("{} has no parameter {}", callee.name, name.name);
        let problem = Diagnostic::new("E0304", name.span, message);
        let listed = match names {
            [] => "it takes none".into(),
            names => format!("its parameters are {}", names.join(", ")),
        };
        let suggestion = self.did_you_mean(&name.name, || names.to_vec());
        self.report(problem.help(suggestion.unwrap_or(listed)));
    }

    fn report_arity(&mut self, callee: &Ident, parameters: Parameters, found: usize) {
        let least = parameters.required;
        let most = parameters.positional.max(parameters.required);
        let number = if least == most { least.to_string() } else { format!("{least} to {most}") };
        let noun = if number == "1" { "argument" } else { "arguments" };
        let message = format!("{} takes {number} {noun}, found {found}", callee.name);
        let problem = Diagnostic::new("E0303", callee.span, message);
        let names = parameters.names.join(", ");
        let problem = if names.is_empty() { problem } else { problem.help(format!("{}({names})", callee.name)) };
        self.report(problem);
    }
}
