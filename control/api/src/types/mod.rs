//! The request and response bodies of the REST API, shared by the servers, the command line and the web pages.
//!
//! The OpenAPI schemas are generated from these types, and their doc comments become the descriptions. Schema names are part of
//! the API, hence `#[schemars(rename)]`. A few model types that the API exposes unchanged derive `JsonSchema` where they are defined.
//!
//! Invariant: responses of the previous release deserialize, so a field that is new since then is an `Option` or has a default.
//! An `Option` with `skip_serializing_if` is absent when `None`; any other is null.

mod alarms;
mod checkpoints;
mod common;
mod comparisons;
mod connectors;
mod editor;
mod events;
mod findings;
mod flows;
mod graph;
mod groups;
mod health;
mod history;
mod letters;
mod migrations;
mod moment;
mod overview;
mod pipelines;
mod problem;
mod programs;
mod raft;
mod summary;
mod tables;
mod topology;
mod workers;

pub use alarms::*;
pub use checkpoints::*;
pub use common::*;
pub use comparisons::*;
pub use connectors::*;
pub use editor::*;
pub use events::*;
pub use flows::*;
pub use graph::*;
pub use groups::*;
pub use health::*;
pub use history::*;
pub use letters::*;
pub use migrations::*;
pub use overview::*;
pub use pipelines::*;
pub use programs::*;
pub use raft::*;
pub use rarog_lang::explanation::{
    EventStory, Explanation, OperatorPlace, RecordOrigin, StepCount, StepOutcome, StoryStep, TracedRecord, WHY_LIMIT,
    WhyQuery,
};
pub use summary::*;
pub use tables::*;
pub use topology::*;
pub use workers::*;

pub use findings::*;
pub use moment::Moment;
pub use problem::Problem;
