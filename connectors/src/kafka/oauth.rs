//! Provides the tokens of SASL/OAUTHBEARER: from a file, or by OAuth's client credentials grant.

use super::config::string_map;
use crate::access::Resource;
use crate::backoff::Backoff;
use crate::error::{ConfigError, ReadError};
use crate::http::retry_after;
use crate::http::{HttpClient, HttpTarget, Url, basic_login};
use crate::io_threads::may_block;
use crate::probe::{ProbeStep, StepFailure};
use crate::random::SplitMix64;
use crate::settings::ConnectorSettings;
use crate::tls::TlsSettingNames;
use data_encoding::BASE64URL_NOPAD;
use hyper::Request;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TOKEN_BYTES: usize = 64 << 10;
/// The lifetime of a token that does not state one.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(5);
const LONGEST_LIFETIME: Duration = Duration::from_hours(366 * 24);
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The parameters of the client credentials grant, other than its URL.
const GRANT_PARAMETERS: [&str; 8] = [
    "oauth_client_id",
    "oauth_client_secret",
    "oauth_scope",
    "oauth_audience",
    "oauth_ca_file",
    "oauth_cert_file",
    "oauth_key_file",
    "oauth_proxy",
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct BearerToken {
    pub value: String,
    pub expires: SystemTime,
}

#[derive(Clone)]
enum TokenSource {
    File(PathBuf),
    Endpoint { target: Box<HttpTarget>, form: String },
}

/// Clones share the last token of the endpoint.
#[derive(Clone)]
pub(super) struct OAuthLogin {
    source: TokenSource,
    pub extensions: Vec<(String, String)>,
    /// The last token, and when half of its lifetime is over.
    last: Arc<Mutex<Option<(BearerToken, SystemTime)>>>,
    pause: Arc<tokio::sync::Mutex<Option<TokenPause>>>,
}

/// Until it ends, the endpoint is not asked again.
struct TokenPause {
    failure: StepFailure,
    until: Instant,
    backoff: Backoff,
}

impl OAuthLogin {
    pub fn of(settings: &ConnectorSettings) -> Result<Option<OAuthLogin>, ConfigError> {
        let given = |names: &[&'static str]| names.iter().copied().find(|name| settings.get(name).is_some());
        let source = match (settings.text("oauth_token_file")?, settings.text("oauth_token_url")?) {
            (Some(_), Some(_)) => return Err(settings.invalid("set either oauth_token_file or oauth_token_url")),
            (None, Some(url)) => Some(endpoint(settings, &url)?),
            (file, None) => match given(&GRANT_PARAMETERS) {
                Some(name) => return Err(settings.invalid(format_args!("{name} needs oauth_token_url"))),
                None => file.map(|path| TokenSource::File(path.into())),
            },
        };
        let extensions = string_map(settings, "oauth_extensions", "{ \"logicalCluster\": \"lkc-1\" }")?;
        if source.is_none() && !extensions.is_empty() {
            return Err(settings.invalid("oauth_extensions needs oauth_token_url or oauth_token_file"));
        }
        Ok(source.map(|source| OAuthLogin { source, extensions, last: Arc::default(), pause: Arc::default() }))
    }

    pub fn resources(&mut self) -> Vec<Resource<'_>> {
        match &mut self.source {
            TokenSource::File(path) => vec![Resource::File(path)],
            TokenSource::Endpoint { target, .. } => target.resources(),
        }
    }

    /// Returns a token that has not expired. The file is read each time.
    pub async fn token(&self) -> Result<BearerToken, StepFailure> {
        let (target, form) = match &self.source {
            TokenSource::File(path) => return may_block(|| read(path)),
            TokenSource::Endpoint { target, form } => (target, form),
        };
        let mut pause = self.pause.lock().await;
        let now = SystemTime::now();
        let last = self.last.lock().clone();
        if let Some((token, _)) = last.as_ref().filter(|(_, renewal)| now < *renewal) {
            return Ok(token.clone());
        }
        match paced_request(target, form, &mut pause).await {
            Ok(token) => {
                let renewal = now + token.expires.duration_since(now).unwrap_or_default() / 2;
                *self.last.lock() = Some((token.clone(), renewal));
                Ok(token)
            }
            Err(failure) => last.map(|(token, _)| token).filter(|token| now < token.expires).ok_or(failure),
        }
    }
}

fn endpoint(settings: &ConnectorSettings, url: &str) -> Result<TokenSource, ConfigError> {
    let url = Url::parse(url).map_err(|error| settings.invalid(format_args!("oauth_token_url: {error}")))?;
    let (Some(id), Some(secret)) = (settings.text("oauth_client_id")?, settings.text("oauth_client_secret")?) else {
        return Err(settings.invalid("oauth_token_url needs oauth_client_id and oauth_client_secret"));
    };
    let encoded = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let mut target = HttpTarget::new(url);
    // RFC 6749, 2.3.1.
    target.headers.push((AUTHORIZATION, basic_login(&format!("{}:{}", encoded(&id), encoded(&secret)))));
    target.tls_names = TlsSettingNames { ca: "oauth_ca_file", identity: "oauth_cert_file and oauth_key_file" };
    target.set_transport(settings, "oauth_")?;
    let mut form = "grant_type=client_credentials".to_owned();
    for name in ["scope", "audience"] {
        form.extend(settings.text(&format!("oauth_{name}"))?.map(|value| format!("&{name}={}", encoded(&value))));
    }
    Ok(TokenSource::Endpoint { target: target.into(), form })
}

/// Returns the `exp` claim of a JWT.
fn stated_expiry(token: &str) -> Option<SystemTime> {
    let claims = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.trim_end_matches('=').as_bytes()).ok()?;
    let seconds = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_u64()?;
    Some(UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?.min(SystemTime::now() + LONGEST_LIFETIME))
}

fn read(path: &Path) -> Result<BearerToken, StepFailure> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(TOKEN_BYTES as u64).read_to_string(&mut text));
    read.map_err(|error| ProbeStep::Login.fails(ReadError { path: path.into(), error }))?;
    let value = text.trim_start_matches('\u{feff}').trim().to_owned();
    let expires = stated_expiry(&value).unwrap_or_else(|| SystemTime::now() + DEFAULT_LIFETIME);
    let fault = match expires.elapsed() {
        _ if value.is_empty() => "is empty",
        Ok(_) => "has expired",
        Err(_) => return Ok(BearerToken { value, expires }),
    };
    Err(ProbeStep::Login
        .fails(format_args!("the token in {} {fault}; check the program that writes it", path.display())))
}

async fn paced_request(
    target: &HttpTarget,
    form: &str,
    pause: &mut Option<TokenPause>,
) -> Result<BearerToken, StepFailure> {
    if let Some(pause) = pause
        && Instant::now() < pause.until
    {
        return Err(pause.failure.clone());
    }
    let mut backoff = pause.take().map_or(Backoff::up_to(Backoff::LONGEST_AFTER_REFUSAL), |pause| pause.backoff);
    let mut asked = None;
    request(target, form, &mut asked).await.inspect_err(|failure| {
        let delay =
            Backoff::honouring(Backoff::LONGEST + backoff.next_delay(SplitMix64::from_process().next_u64()), asked);
        *pause = Some(TokenPause { failure: failure.clone(), until: Instant::now() + delay, backoff });
    })
}

/// `pause` receives the `Retry-After` of the response.
async fn request(target: &HttpTarget, form: &str, pause: &mut Option<Duration>) -> Result<BearerToken, StepFailure> {
    let failed = |why: &str| ProbeStep::Login.fails(format_args!("token endpoint {}: {why}", target.url.server()));
    let request =
        Request::builder().header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let request = target.request(target.url.target(), request, form.to_owned().into());
    let request = request.map_err(|error| failed(&error.to_string()))?;
    let asked = SystemTime::now();
    let response = HttpClient::new(target.clone(), 1).exchange(request, TOKEN_BYTES).await;
    let response = response.map_err(|error| failed(&error.0.to_string()))?;
    let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let Some(value) = answer["access_token"].as_str().filter(|_| response.status().is_success()) else {
        let error = answer["error"].as_str().unwrap_or("no token");
        *pause = retry_after(response.headers());
        let cause = answer["error_description"].as_str().and_then(|text| text.lines().next());
        let cause = cause.map(|cause| format!(": {cause:.200}")).unwrap_or_default();
        let remedy = "check oauth_token_url, oauth_client_id, oauth_client_secret and oauth_scope";
        return Err(failed(&format!("it answered {} ({error:.60}{cause}); {remedy}", response.status())));
    };
    // Some servers send the number as a string.
    let seconds = answer["expires_in"].as_u64().or_else(|| answer["expires_in"].as_str()?.parse().ok());
    let expires = seconds.map(|seconds| asked + Duration::from_secs(seconds).min(LONGEST_LIFETIME));
    Ok(BearerToken {
        value: value.into(),
        expires: expires.or_else(|| stated_expiry(value)).unwrap_or(asked + DEFAULT_LIFETIME),
    })
}
