//! Removes a client id's session and queued messages from the broker.
//!
//! Connects once with clean start and zero expiry, then disconnects. Invariant: the result is `Ok` only after the
//! broker has accepted that connection, which discards the session.

use super::config::Address;
use super::loss::REFUSED;
use crate::dial::dial;
use crate::probe::{ProbeStep, StepFailure};
use std::time::{Duration, Instant};

use super::config::MqttConfig;
use super::connect::connect;
use super::events::{LinkEvent, SentPacket};
use super::link::{SessionTerms, broker_text};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::status::MqttError;
use crate::backoff::Backoff;
use crate::io_threads;
use crate::random::SplitMix64;

/// Removes the session of `config.client_id`, retrying until `timeout`. Blocks, so it must not be called from a
/// callback.
pub fn forget(config: &MqttConfig, timeout: Duration) -> Result<(), MqttError> {
    if config.addresses.is_empty() {
        return Err(MqttError::Config("no broker address; set host or url".into()));
    }
    let result = io_threads::block_on(try_until(config, timeout));
    result.map_err(|error| MqttError::Thread(error.to_string()))?
}

async fn try_until(config: &MqttConfig, timeout: Duration) -> Result<(), MqttError> {
    let deadline = Instant::now() + timeout;
    let mut random = SplitMix64::from_process();
    let mut backoff = Backoff::default();
    let mut reason = "no answer".to_owned();
    for address in config.addresses.iter().cycle() {
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, connect_clean(config, address)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(loss)) => reason = format!("{address}: {}", loss.reason),
            Err(_) => break,
        }
        let delay = backoff.next_delay(random.next_u64());
        if Instant::now() + delay >= deadline {
            break;
        }
        tokio::time::sleep(delay).await;
    }
    Err(MqttError::ConnectTimeout { broker: broker_text(&config.addresses), after: timeout, reason })
}

/// Tests the connection to each broker, with a client id that has no session.
pub(super) async fn probe(config: &MqttConfig) -> Result<(), StepFailure> {
    for address in &config.addresses {
        let at = |failure: StepFailure| failure.step.fails(format_args!("{address}: {}", failure.reason));
        dial(&address.host, address.port, &address.limit).await.map_err(|error| at(error.into()))?;
        let Err(ConnectionLoss { reason, .. }) = connect_clean(config, address).await else { continue };
        let step = if reason.starts_with(REFUSED) {
            ProbeStep::Login
        } else if address.secure {
            ProbeStep::Tls
        } else {
            ProbeStep::Connection
        };
        return Err(at(step.fails(reason)));
    }
    Ok(())
}

/// Connects with a clean session and disconnects.
async fn connect_clean(config: &MqttConfig, address: &Address) -> Result<(), ConnectionLoss> {
    let terms = SessionTerms { clean_start: true, expiry: Duration::ZERO, receive_maximum: 1, in_flight: 1 };
    let (client, mut connection, _) = connect(ClientOptions::new(config, address, terms)?, 1).await?;
    // CONNACK means that the session is gone, so later failures do not matter.
    if client.disconnect().await.is_ok() {
        while let Ok(event) = connection.poll().await {
            if matches!(event, LinkEvent::Written(SentPacket::Disconnect)) {
                break;
            }
        }
    }
    Ok(())
}
