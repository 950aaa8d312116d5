//! The Confluent schema registry: payloads that start with a zero byte and the four-byte id of their schema.
//!
//! Sources convert such payloads to JSON before the pipeline sees them, and sinks convert JSON outputs last. Recordings
//! and checkpoints therefore need no registry. The formats themselves come from a [`SchemaCompiler`].

mod cache;
#[cfg(feature = "kafka")]
mod subjects;

#[cfg(feature = "kafka")]
pub(crate) use cache::SCHEMA_HEADERS;
pub(crate) use cache::SchemaCache;
#[cfg(feature = "kafka")]
pub(crate) use subjects::{Freshness, OutputFraming, RecordPart, SubjectSchemas};

use crate::access::Resource;
use crate::error::{ConfigError, TransportError};
use crate::http::{HttpClient, HttpTarget, Url, basic_login};
use crate::poll::TEXT_LIMIT_BYTES;
use crate::probe::{ProbeStep, StepFailure};
use crate::schema::{PayloadSchema, SchemaCompiler, SchemaFormat, SchemaText};
use crate::settings::ConnectorSettings;
use crate::tls::TlsSettingNames;
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use std::sync::Arc;

/// The maximum number of schemas that one schema may refer to, directly or not.
const REFERENCE_LIMIT: usize = 100;
/// The registry's error codes for an unknown subject, version or schema.
const NOT_FOUND: std::ops::RangeInclusive<u32> = 40401..=40403;

/// A schema, or the reason why payloads that need it are dead letters.
type CompiledSchema = Result<Arc<dyn PayloadSchema>, Arc<str>>;

#[derive(Debug, Clone)]
pub(crate) struct RegistryConfig {
    target: HttpTarget,
    pub compiler: SchemaCompiler,
}

#[derive(Deserialize)]
struct RegisteredSchema {
    #[cfg(feature = "kafka")]
    #[serde(default)]
    id: u32,
    #[serde(default, rename = "schemaType")]
    format: SchemaFormat,
    #[serde(default)]
    schema: String,
    #[serde(default)]
    references: Vec<SchemaReference>,
}

#[derive(Deserialize)]
struct SchemaReference {
    name: String,
    subject: String,
    version: i32,
}

fn encoded(subject: &str) -> String {
    utf8_percent_encode(subject, NON_ALPHANUMERIC).to_string()
}

fn subject_path(subject: &str) -> String {
    format!("subjects/{}/versions", encoded(subject))
}

impl RegistryConfig {
    pub fn of(settings: &ConnectorSettings) -> Result<Option<RegistryConfig>, ConfigError> {
        let Some(url) = settings.text("registry")? else {
            let names = ["username", "password", "ca_file", "cert_file", "key_file", "proxy"];
            let given =
                names.into_iter().map(|name| format!("registry_{name}")).find(|name| settings.get(name).is_some());
            return given.map_or(Ok(None), |of| Err(settings.invalid(format_args!("{of} needs registry"))));
        };
        if url.contains(['@', '?']) {
            let why = "registry must be a plain URL; give the login as registry_username and registry_password";
            return Err(settings.invalid(why));
        }
        let url = Url::parse(&url).map_err(|error| settings.invalid(format_args!("registry: {error}")))?;
        let mut target = HttpTarget::new(url);
        match (settings.text("registry_username")?, settings.text("registry_password")?) {
            (Some(user), Some(password)) => {
                target.headers.push((AUTHORIZATION, basic_login(&format!("{user}:{password}"))));
            }
            (None, None) => {}
            _ => return Err(settings.invalid("registry_username and registry_password must be set together")),
        }
        target.tls_names =
            TlsSettingNames { ca: "registry_ca_file", identity: "registry_cert_file and registry_key_file" };
        target.set_transport(settings, "registry_")?;
        Ok(Some(RegistryConfig { target, compiler: |_, _| Err("no schema formats are available".into()) }))
    }

    pub fn resources(&mut self) -> Vec<Resource<'_>> {
        self.target.resources()
    }

    async fn exchange(&self, path: &str, json: Option<Bytes>) -> Result<(StatusCode, Bytes), TransportError> {
        let target = HttpTarget { method: if json.is_some() { "POST" } else { "GET" }.into(), ..self.target.clone() };
        let path = format!("{}/{path}", target.url.target().trim_end_matches('/'));
        let request = Request::builder().header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
        let request = target.request(&path, request, json.unwrap_or_default())?;
        let response = HttpClient::new(target, 1).exchange(request, TEXT_LIMIT_BYTES).await.map_err(|error| error.0)?;
        Ok((response.status(), response.into_body()))
    }

    /// Gets a path, or posts to it. Returns `None` if the registry does not have the subject or schema.
    async fn request<T: for<'de> Deserialize<'de>>(
        &self,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<Option<T>, StepFailure> {
        #[derive(Deserialize)]
        struct Refusal {
            error_code: u32,
            message: String,
        }
        let server = self.target.url.server();
        let failed = |step: ProbeStep, why: &str| step.fails(format_args!("schema registry {server}: {why}"));
        let answer = self.exchange(path, body).await;
        let (status, body) = answer.map_err(StepFailure::from).map_err(|of| failed(of.step, &of.reason))?;
        let not_a_registry = || {
            failed(ProbeStep::Connection, &format!("it answered {status} and is not a schema registry; check registry"))
        };
        match (status, serde_json::from_slice::<Refusal>(&body)) {
            _ if status.is_success() => serde_json::from_slice(&body).map(Some).map_err(|_| not_a_registry()),
            (StatusCode::UNAUTHORIZED, _) => {
                Err(failed(ProbeStep::Login, "the login was rejected; check registry_username and registry_password"))
            }
            (StatusCode::FORBIDDEN, _) => Err(failed(ProbeStep::Rights, &format!("the user may not access {path}"))),
            (_, Ok(refusal)) if NOT_FOUND.contains(&refusal.error_code) => Ok(None),
            (_, Ok(refusal)) => Err(failed(ProbeStep::Connection, &refusal.message)),
            _ if status.is_server_error() => Err(failed(ProbeStep::Connection, &format!("it answered {status}"))),
            _ => Err(not_a_registry()),
        }
    }

    /// Checks that the registry answers.
    #[cfg(feature = "kafka")]
    pub async fn probe(&self) -> Result<(), StepFailure> {
        self.request::<Vec<String>>("subjects", None).await.map(drop)
    }

    /// Returns the latest version of a topic's values. Users may lack the right to read subjects, which is no error.
    async fn latest(&self, topic: &str) -> Result<Option<RegisteredSchema>, StepFailure> {
        let path = format!("{}/latest", subject_path(&format!("{topic}-value")));
        match self.exchange(&path, None).await {
            Ok((status, body)) if !status.is_server_error() => {
                Ok(serde_json::from_slice(&body).ok().filter(|_| status.is_success()))
            }
            _ => self.request(&path, None).await,
        }
    }

    /// Fetches the references of a schema and of its `latest` version, and compiles it.
    async fn compile(
        &self,
        root: RegisteredSchema,
        latest: Option<RegisteredSchema>,
    ) -> Result<CompiledSchema, StepFailure> {
        let latest = match latest.filter(|latest| latest.format == root.format && latest.schema != root.schema) {
            Some(latest) => self.with_references(latest).await?.ok(),
            None => None,
        };
        Ok(self
            .with_references(root)
            .await?
            .and_then(|text| (self.compiler)(&text, latest.as_ref()))
            .map_err(Arc::from))
    }

    async fn with_references(&self, root: RegisteredSchema) -> Result<Result<SchemaText, String>, StepFailure> {
        let mut references: Vec<(String, String)> = Vec::new();
        let mut wanted = root.references;
        while let Some(SchemaReference { name, subject, version }) = wanted.pop() {
            if references.iter().any(|(known, _)| *known == name) {
                continue;
            }
            if references.len() == REFERENCE_LIMIT {
                return Ok(Err(format!("it has more than {REFERENCE_LIMIT} references")));
            }
            let path = format!("{}/{version}?deleted=true", subject_path(&subject));
            let Some(found) = self.request::<RegisteredSchema>(&path, None).await? else {
                return Ok(Err(format!("the registry does not have its reference {name}")));
            };
            wanted.extend(found.references);
            references.push((name, found.schema));
        }
        Ok(Ok(SchemaText { format: root.format, text: root.schema, references }))
    }
}
