//! `--set`.

use clap::Args;
use rarog_lang::compile::constants::Constants;

#[derive(Clone, Debug, Default, Args)]
pub struct ConstantArgs {
    /// Give a constant of the program another value of its type, for example LIMIT=30; a string needs no quotes
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = assignment)]
    pub assignments: Vec<(String, String)>,
}

impl ConstantArgs {
    pub fn values(&self) -> Constants {
        self.assignments.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect()
    }
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("expected NAME=VALUE, such as LIMIT=30"),
    }
}
