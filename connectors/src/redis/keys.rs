//! Looks up a Redis key as a JSON object: either a hash with string fields, or a string that contains JSON.

use super::connection::{RedisConnection, RedisReply};
use crate::access::Resource;
use crate::error::{OpenError, TransportError};
use crate::failure_log::TroubleHook;
use crate::request::attempt::{KeyAnswer, KeyServer, json_object};
use crate::request::{OnOutage, RequestClient, RequestError, RequestSetup, queue};
use crate::server_login::{ServerLogin, ServerStream};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct RedisKeys {
    pub(super) login: ServerLogin,
    pub(super) is_secure: bool,
    pub(super) database: u32,
    pub(super) prefix: String,
    pub(super) concurrency: usize,
}

impl RequestSetup for RedisKeys {
    fn describe(&self) -> String {
        format!("{}://{}/{}", if self.is_secure { "rediss" } else { "redis" }, self.login, self.database)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.login.resources()
    }

    fn open(
        self: Box<Self>,
        timeout: Duration,
        on_outage: OnOutage,
        trouble: TroubleHook,
    ) -> Result<Box<dyn RequestClient>, OpenError> {
        if self.is_secure {
            self.login.tls_client()?;
        }
        let concurrency = self.concurrency;
        queue::start(*self, concurrency, timeout, on_outage, trouble)
    }
}

impl KeyServer for RedisKeys {
    type Connection = RedisConnection;

    async fn connect(&self) -> Result<RedisConnection, TransportError> {
        let stream = self.login.dial().await?;
        let stream: Box<dyn ServerStream> =
            if self.is_secure { self.login.encrypt(stream).await? } else { Box::new(stream) };
        let mut connection = RedisConnection::new(stream);
        let password = self.login.password_file.or(&self.login.password);
        let greeting = match (self.login.username.as_deref(), password.as_deref()) {
            (Some(user), password) => vec!["AUTH", user, password.unwrap_or_default()],
            (None, Some(password)) => vec!["AUTH", password],
            (None, None) => Vec::new(),
        };
        if !greeting.is_empty()
            && let RedisReply::Refusal(reason) = connection.call(&greeting).await?
        {
            // An unknown-command error quotes the arguments, so strip them to hide the password.
            return Err(TransportError::Rejected(format!(
                "the server refuses the login: {}",
                reason.split(['\'', '`']).next().unwrap_or_default()
            )));
        }
        if self.database != 0
            && let RedisReply::Refusal(reason) = connection.call(&["SELECT", &self.database.to_string()]).await?
        {
            let reason = with_permission_hint(&reason);
            return Err(TransportError::Rejected(format!("the server refuses database {}: {reason}", self.database)));
        }
        // A server at its client limit accepts the connection and sends an error, which must not be mistaken for a
        // lookup reply.
        if greeting.is_empty()
            && let RedisReply::Refusal(reason) = connection.call(&["PING"]).await?
            && !reason.starts_with("NOPERM")
            && !reason.starts_with("ERR unknown command")
        {
            return Err(TransportError::Rejected(format!("the server refuses the connection: {reason}")));
        }
        Ok(connection)
    }

    async fn look_up(&self, connection: &mut RedisConnection, key: &str) -> Result<KeyAnswer, TransportError> {
        let key = format!("{}{key}", self.prefix);
        let answer = match connection.call(&["HGETALL", &key]).await? {
            RedisReply::Refusal(reason) if reason.starts_with("WRONGTYPE") => connection.call(&["GET", &key]).await?,
            // The user may be allowed to read only strings.
            RedisReply::Refusal(reason) if reason.starts_with("NOPERM") => match connection.call(&["GET", &key]).await?
            {
                RedisReply::Refusal(_) => RedisReply::Refusal(reason),
                answer => answer,
            },
            answer => answer,
        };
        Ok(match answer {
            RedisReply::Nil => Err(RequestError::NotFound),
            RedisReply::Text(text) => json_object(&text),
            RedisReply::Texts(texts) => Ok(object_of_hash(&texts)),
            RedisReply::Refusal(reason) => {
                let text = format!("the server answered {}", with_permission_hint(&reason));
                Err(match reason.split(' ').next() {
                    Some("LOADING" | "BUSY" | "MASTERDOWN" | "TRYAGAIN" | "CLUSTERDOWN") => {
                        RequestError::unavailable(text)
                    }
                    Some("NOAUTH" | "NOPERM") => RequestError::Denied(text),
                    _ => RequestError::Failed(text),
                })
            }
        })
    }
}

fn with_permission_hint(refusal: &str) -> String {
    let rights = "; the user needs access to the keys, +hgetall for hashes, +get for strings, \
                  and +select for a database other than 0";
    format!("{refusal}{}", if refusal.starts_with("NOPERM") { rights } else { "" })
}

/// Converts alternating field names and values to a JSON object.
fn object_of_hash(texts: &[Vec<u8>]) -> Bytes {
    let (pairs, _) = texts.as_chunks();
    let fields = pairs.iter().map(|[name, value]| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)));
    serde_json::to_vec(&fields.collect::<BTreeMap<_, _>>()).expect("texts can be written as JSON").into()
}
