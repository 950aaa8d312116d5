//! Integration tests for the front end. They share one binary, because linking dominates the build time.

use rarog_lang::{connector_kind, topic};

mod any_text;
mod cases;
mod common;
mod composites;
mod field_names;
mod formatting;
mod identity;
mod long_programs;
mod meaning;
mod models;
mod mutated_programs;
mod parse_cases;
mod plan_properties;
mod plans;
mod refusals;
mod soundness;
mod syntax;
mod traps;
