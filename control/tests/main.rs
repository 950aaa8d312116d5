//! Raft over real sockets, and deterministic simulations of Raft and of the whole control plane.

mod raft;
mod raft_simulation;
mod simulation;
