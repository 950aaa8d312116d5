//! The two timestamps of every dataflow.
//!
//! Positions and clocks travel with the data, so timely only has to track whether more can come. A source holds a capability
//! for [`OPEN`] until its input ends, and everything is sent at [`DATA`]. Until then, no message can move a frontier, so
//! timely has no progress to broadcast.

pub type Tick = u8;

pub const OPEN: Tick = 0;
pub const DATA: Tick = 1;
