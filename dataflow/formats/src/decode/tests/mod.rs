//! Decoder tests: cases from the language reference, and random input checked against a reference implementation.

mod csv;
mod evt;
mod forms;
mod plans;
mod random;
mod reference;
