//! Raft clusters over real sockets and directories, with killed, wiped and late-joining nodes.

mod formation;
mod members;
mod nodes;
mod replication;
