//! Builds TLS transports from command-line options.

pub use rarog_server::tls::of_object_stores;

use crate::args::{TlsArgs, TrustArgs, WorkerArgs};
use crate::failure::Failure;
use rarog_api::seams::tls::TlsNet;
use rarog_connectors::tls::{TlsFiles, TlsIdentity, TlsSettingNames};
use rarog_server::outbound::OutboundClients;
use rarog_server::tls::{net, of_client};
use std::path::PathBuf;
use std::sync::Arc;

/// Builds a coordinator's TLS transport.
pub fn of_coordinator(args: &TlsArgs) -> Result<Arc<TlsNet>, Failure> {
    let own = identity(&args.tls_cert, &args.tls_key);
    let names = TlsSettingNames { ca: "--tls-ca-cert", identity: "--tls-cert and --tls-key" };
    Ok(net(TlsFiles { ca: args.tls_ca_cert.clone(), identity: own.clone() }, own, &args.tls_client_ca_cert, names)?)
}

/// Builds the client of the scaling webhook, which has the coordinator's certificates.
pub(super) fn of_scaling_webhook(args: &TlsArgs, proxy: Option<String>) -> Result<OutboundClients, Failure> {
    let files = TlsFiles { ca: args.tls_ca_cert.clone(), identity: identity(&args.tls_cert, &args.tls_key) };
    let names = TlsSettingNames { ca: "--tls-ca-cert", identity: "--tls-cert and --tls-key" };
    OutboundClients::new(proxy, files, names)
        .map_err(|error| Failure::usage(format!("--scaling-webhook-proxy: {error}")))
}

/// Builds a worker's TLS transport.
pub fn of_worker(args: &WorkerArgs) -> Result<Arc<TlsNet>, Failure> {
    let own = identity(&args.tls.tls_cert, &args.tls.tls_key);
    let client_identity = identity(&args.tls_client_cert, &args.tls_client_key).or_else(|| own.clone());
    let names = TlsSettingNames { ca: "--tls-ca-cert", identity: "--tls-client-cert and --tls-client-key" };
    Ok(net(
        TlsFiles { ca: args.tls.tls_ca_cert.clone(), identity: client_identity },
        own,
        &args.tls.tls_client_ca_cert,
        names,
    )?)
}

/// Builds the transport for a client command.
pub fn of_caller(trust: &TrustArgs) -> Result<Arc<TlsNet>, Failure> {
    let identity = identity(&trust.client_cert, &trust.client_key);
    Ok(of_client(TlsFiles { ca: trust.ca_cert.clone(), identity })?)
}

/// The argument parser requires both options or neither.
pub(super) fn identity(certificates: &Option<PathBuf>, key: &Option<PathBuf>) -> Option<TlsIdentity> {
    let (certificates, key) = certificates.clone().zip(key.clone())?;
    Some(TlsIdentity { certificates, key })
}
