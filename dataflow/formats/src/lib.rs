//! Turns the bytes of files and messages into columns, and results into bytes. It knows no operator.

pub mod codec;
pub mod decode;
pub mod encode;
pub mod encoding;
mod reason;
pub mod text;
mod unpack;
