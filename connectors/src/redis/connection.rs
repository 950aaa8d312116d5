//! The subset of RESP 2 that `AUTH`, `SELECT`, `PING`, `HGETALL` and `GET` need.
//!
//! Invariant: at most [`RESPONSE_LIMIT_BYTES`] are read per reply, regardless of its declared lengths.

use crate::error::TransportError;
use crate::request::RESPONSE_LIMIT_BYTES;
use crate::server_login::{ServerStream, transport_error};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};

pub(super) enum RedisReply {
    /// Null, or an empty list.
    Nil,
    Text(Vec<u8>),
    Texts(Vec<Vec<u8>>),
    Refusal(String),
}

pub(super) struct RedisConnection(Take<BufReader<Box<dyn ServerStream>>>);

impl RedisConnection {
    pub(super) fn new(stream: Box<dyn ServerStream>) -> RedisConnection {
        RedisConnection(BufReader::new(stream).take(0))
    }

    /// Sends a command and reads its reply. After an error the connection must be discarded.
    pub(super) async fn call(&mut self, words: &[&str]) -> Result<RedisReply, TransportError> {
        let mut command = format!("*{}\r\n", words.len());
        command.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        self.0.get_mut().write_all(command.as_bytes()).await.map_err(transport_error)?;
        self.0.get_mut().flush().await.map_err(transport_error)?;
        self.0.set_limit(RESPONSE_LIMIT_BYTES as u64);
        let answer = self.read_reply().await;
        answer.map_err(|error| {
            if self.0.limit() == 0 {
                TransportError::TooLarge { limit_bytes: RESPONSE_LIMIT_BYTES }
            } else {
                transport_error(error)
            }
        })
    }

    async fn read_reply(&mut self) -> io::Result<RedisReply> {
        let line = self.line().await?;
        Ok(match line.split_at_checked(1) {
            Some(("+", text)) => RedisReply::Text(text.into()),
            Some(("-", why)) => RedisReply::Refusal(why.into()),
            Some(("$", "-1") | ("*", "-1" | "0")) => RedisReply::Nil,
            Some(("*", count)) => {
                let mut texts = Vec::new();
                for _ in 0..count.parse::<u32>().map_err(|_| not_redis())? {
                    let head = self.line().await?;
                    texts.push(self.text(&head).await?);
                }
                RedisReply::Texts(texts)
            }
            _ => RedisReply::Text(self.text(&line).await?),
        })
    }

    /// Reads the bulk string that follows a `$LENGTH` line.
    async fn text(&mut self, head: &str) -> io::Result<Vec<u8>> {
        let length = head.strip_prefix('$').and_then(|length| length.parse().ok()).ok_or_else(not_redis)?;
        let mut text = Vec::new();
        (&mut self.0).take(length).read_to_end(&mut text).await?;
        if self.line().await?.is_empty() { Ok(text) } else { Err(not_redis()) }
    }

    async fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line).await?;
        let line = line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(String::from_utf8_lossy(line.trim_ascii_end()).into())
    }
}

fn not_redis() -> io::Error {
    io::Error::other("the server does not speak the Redis protocol; check the port, and whether it needs rediss://")
}
