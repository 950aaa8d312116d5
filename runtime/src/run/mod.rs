//! What surrounds the dataflow of any run, live or on files: its threads, lookups on servers, status and report. The replay of
//! files needs nothing else.

pub mod enrichment;
pub mod replay;
pub mod report;
pub mod status;
pub mod threads;
