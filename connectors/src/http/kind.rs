//! The `http` connector kind, which posts records and listens for them.
//!
//! `.to` and `.from` add a path. Their parameters override the connector's.

use super::cors::normalize_origin;
use super::fetch::{HttpKeys, HttpTable};
use super::sink_settings::with_batching;
use super::{HttpSink, HttpSinkConfig, HttpSource, HttpSourceConfig, HttpTarget, ServedPath, Url, UrlError};
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{
    ConnectionState, ConnectorKind, Destination, MessageCounts, MessageSource, OpenConnectorSource, PlannedSink,
    PlannedSource, Route, Sink, SinkHooks, SinkSetup, SourceHooks, SourceSetup, Warnings,
};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError, OpenError};
use crate::failure_log::TroubleReport;
use crate::file::line_format;
use crate::message::{Message, Output, Receipt};
use crate::output_topic::TemplateKind;
use crate::poll::PollSetup;
use crate::poll::repeat::FETCH_TIMEOUT;
use crate::probe::{ConnectProbe, Probe, ProbeStep};
use crate::request::{RequestSetup, concurrency};
use crate::secret_file::SecretFile;
use crate::settings::{
    ConnectorSettings, NamedSettings, PATH_PER_OUTPUT, SettingValue, USED_FIELDS, WHOLE_MESSAGES, name_in_braces,
};
use parking_lot::Mutex;
use rarog_connector_kinds::http::{DEFAULT_HOST, DEFAULT_PATH, HTTP};
use rarog_connector_kinds::http_path;
use rarog_connector_kinds::url_secrets::without_url_secrets;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The `http` kind, as client and as server.
pub struct HttpKind;

impl ConnectorKind for HttpKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &HTTP
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &["http", "https"]
    }

    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        Ok(vec![("base_url".into(), SettingValue::Text(format!("{scheme}:{rest}")))])
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["url", "base_url"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let planned = |ServedPort { settings, config, routes }: ServedPort<'_>| PlannedSource {
            connector: settings.connector.clone(),
            setup: Box::new(HttpServer(config)),
            routes,
        };
        Ok(served_ports(subscriptions)?.into_iter().map(planned).collect())
    }

    fn requests(&self, settings: &ConnectorSettings) -> Result<Box<dyn RequestSetup>, ConfigError> {
        let target = fetched_target(settings, settings.text("method")?)?;
        Ok(Box::new(HttpKeys { target, concurrency: concurrency(settings)? }))
    }

    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        let target = fetched_target(settings, None)?;
        Ok(Box::new(ConnectProbe {
            steps: ProbeStep::applicable([target.url.is_secure(), false, false, false]),
            target,
            resources: HttpTarget::resources,
            attempt: |target| Box::pin(async { Ok(target.connect().await.map(drop)?) }),
        }))
    }

    fn polled(&self, settings: &ConnectorSettings) -> Option<Result<Box<dyn PollSetup>, ConfigError>> {
        let has = |name| settings.get(name).is_some();
        (!has("port") && (has("url") || has("base_url"))).then(|| table(settings))
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut sinks: Vec<(HttpSinkConfig, PlannedSink)> = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            let config = sink_config(settings, warnings)?;
            let destination = (number, Destination::new(config.target.url.to_string().into()));
            match sinks.iter_mut().find(|(other, _)| *other == config) {
                Some((_, sink)) => sink.destinations.push(destination),
                None => {
                    let setup = Box::new(HttpRequests(config.clone()));
                    let connector = settings.connector.clone();
                    sinks.push((config, PlannedSink { connector, setup, destinations: vec![destination] }));
                }
            }
        }
        Ok(sinks.into_iter().map(|(_, sink)| sink).collect())
    }
}

/// Plans the sink of an `.alert`. An alert for an unreachable server becomes a dead letter instead of blocking the
/// pipeline.
pub fn webhook(url: &str) -> Result<Box<dyn SinkSetup>, ConfigError> {
    webhook_with(url, Vec::new())
}

/// Like [`webhook`], with the parameters for a proxy and certificates.
pub fn webhook_with(url: &str, of_use: NamedSettings) -> Result<Box<dyn SinkSetup>, ConfigError> {
    let target = HttpTarget::new(Url::parse(url).map_err(ConfigError::WebhookUrl)?);
    let declaration = HttpKind.declaration();
    let settings = ConnectorSettings { connector: ".alert".into(), declaration, of_use, of_connector: Vec::new() };
    let target = with_request_options(&settings, target).map_err(|error| match error {
        ConfigError::Invalid { reason, .. } => ConfigError::Webhook(reason),
        other => other,
    })?;
    Ok(Box::new(HttpRequests(HttpSinkConfig::new(target))))
}

fn sink_config(settings: &ConnectorSettings, warnings: &mut Warnings) -> Result<HttpSinkConfig, ConfigError> {
    let url = url(settings, |error| error.to_string())?;
    let mut query = url.target().split(['?', '&']).skip(1);
    let precision = query.find_map(|pair| pair.strip_prefix("precision=")).filter(|unit| !matches!(*unit, "n" | "ns"));
    if let (Some(unit), Some("influx")) = (precision, settings.text_of_use("format")?.as_deref()) {
        let text = format_args!("format influx writes nanoseconds, but the URL has precision={unit}; remove it");
        warnings.add(settings.warning(text));
    }
    if settings.get("port").is_none() && settings.get("path").is_some() && settings.text_of_use("path")?.is_none() {
        warnings.add(settings.warning("the connector's path applies only to .from; add it to the url or the .to"));
    }
    let has_paths = settings.flag(PATH_PER_OUTPUT)?;
    let of_url = if has_paths { &ConnectorSettings { of_use: Vec::new(), ..settings.clone() } } else { settings };
    if let Some(name) = placeholder(of_url)? {
        return Err(settings.invalid(format_args!(
            "{{{name}}} is not substituted: fields belong in the path: of the .to; write literal braces as %7B{name}%7D"
        )));
    }
    let url = self::url(of_url, |error| error.to_string())?;
    let config = HttpSinkConfig::new(target(settings, url)?);
    let config = HttpSinkConfig {
        has_paths,
        is_ordered: settings.get("ordered").is_none() || settings.flag("ordered")?,
        lanes: settings.integer("concurrency")?.map_or(config.lanes, |lanes| lanes as usize),
        ..config
    };
    with_batching(settings, config)
}

/// Returns the first name in braces in the URL or the path, as they are written.
fn placeholder(settings: &ConnectorSettings) -> Result<Option<String>, ConfigError> {
    let texts = [settings.text("url")?.or(settings.text("base_url")?), settings.text_of_use("path")?];
    Ok(texts.iter().flatten().find_map(|text| name_in_braces(text)).map(String::from))
}

/// Builds the target of a sink.
fn target(settings: &ConnectorSettings, url: Url) -> Result<HttpTarget, ConfigError> {
    let mut target = HttpTarget::new(url);
    if let Some(method) = settings.text("method")? {
        target.set_method(&method).map_err(|why| settings.invalid(why))?;
    }
    with_request_options(settings, target)
}

/// Builds the target for key lookups and table fetches.
fn fetched_target(settings: &ConnectorSettings, method: Option<String>) -> Result<HttpTarget, ConfigError> {
    let url = url(settings, |error| format!("the url cannot be used: {}", error.why))?;
    if let Some(name) = placeholder(settings)? {
        return Err(settings.invalid(format_args!("{{{name}}} is not substituted; .enrich sends its key as ?key=…")));
    }
    let method = method.map_or("GET".into(), |method| method.to_ascii_uppercase());
    if !matches!(&*method, "GET" | "POST") {
        return Err(settings.invalid(format_args!("method {method} cannot fetch; use GET or POST")));
    }
    with_request_options(settings, HttpTarget { method, timeout: FETCH_TIMEOUT, ..HttpTarget::new(url) })
}

fn table(settings: &ConnectorSettings) -> Result<Box<dyn PollSetup>, ConfigError> {
    // The connector's `method` applies only to outputs and `.enrich`.
    let target = fetched_target(settings, settings.text_of_use("method")?)?;
    Ok(Box::new(HttpTable { target, format: line_format(settings)?, etag: None }))
}

/// Joins the connector's URL with the path of this use. `describe` formats URL errors.
fn url(settings: &ConnectorSettings, describe: fn(UrlError) -> String) -> Result<Url, ConfigError> {
    // Released versions accept a text `query` on a client, so only a list is refused.
    let is_set =
        |name: &&str| !matches!((*name, settings.get(name)), (_, None) | ("query", Some(SettingValue::Text(_))));
    if let Some(name) = ["query", "allow_get", "cors_origins"].into_iter().find(is_set).filter(|_| !is_set(&"port")) {
        return Err(
            settings.invalid(format_args!("{name} applies only to a source that listens; set port, or remove it"))
        );
    }
    let url = match settings.text("url")? {
        Some(url) => Some(url),
        None => settings.text("base_url")?,
    };
    let url = url.ok_or_else(|| settings.invalid("specify the server as url: \"http://host/path\""))?;
    let mut url = Url::parse(&url).map_err(|error| settings.invalid(describe(error)))?;
    // The connector's own `path` applies only to listening.
    if let Some(path) = settings.text_of_use("path")? {
        url = url.join(&path).map_err(|error| settings.invalid(describe(error)))?;
    }
    Ok(url)
}

/// Adds the configured token, headers, timeout, proxy and certificates to a target.
pub(crate) fn with_request_options(
    settings: &ConnectorSettings,
    mut target: HttpTarget,
) -> Result<HttpTarget, ConfigError> {
    if let Some(token) = settings.text("token")? {
        target.set_token(&token).map_err(|why| settings.invalid(why))?;
        target.token_file = SecretFile::of(settings, "token");
    }
    for (name, value) in headers(settings)? {
        target.add_header(&name, &value).map_err(|why| settings.invalid(why))?;
    }
    target.timeout = settings.duration("timeout")?.unwrap_or(target.timeout);
    target.set_transport(settings, "")?;
    if target.tls.ca.is_some() && !target.uses_tls() {
        return Err(target.needs_tls(settings, "ca_file"));
    }
    Ok(target)
}

/// Parses `headers`: a map, or `Name: value` lines, because registered connectors cannot have maps.
fn headers(settings: &ConnectorSettings) -> Result<Vec<(String, String)>, ConfigError> {
    let wrong = || settings.invalid("parameter headers must be a map: { \"X-Team\": \"red\" }");
    match settings.get("headers") {
        None => Ok(Vec::new()),
        Some(SettingValue::Map(map)) => Ok(map.clone()),
        Some(SettingValue::Text(text)) => {
            let lines = text.lines().filter(|line| !line.trim().is_empty());
            let header = |line: &str| {
                let (name, value) = line.split_once(':').ok_or_else(wrong)?;
                Ok((name.trim().to_owned(), value.trim().to_owned()))
            };
            lines.map(header).collect()
        }
        Some(_) => Err(wrong()),
    }
}

/// A server on one port with its paths.
#[derive(Debug)]
struct ServedPort<'s> {
    /// The settings of the first `.from` on this port.
    settings: &'s ConnectorSettings,
    config: HttpSourceConfig,
    routes: Vec<Route>,
}

fn served_ports(subscriptions: &[ConnectorSettings]) -> Result<Vec<ServedPort<'_>>, ConfigError> {
    let mut ports: Vec<ServedPort<'_>> = Vec::new();
    for (number, settings) in subscriptions.iter().enumerate() {
        let config = server(settings)?;
        let filter = config.paths[0].path.clone();
        let position_name = Some(format!("port {} {filter}", config.port));
        let route = Route { filter, position_name, subscriptions: vec![number] };
        let Some(same) = ports.iter_mut().find(|other| other.config.port == config.port) else {
            ports.push(ServedPort { settings, config, routes: vec![route] });
            continue;
        };
        if (&same.config.host, &same.config.token, &same.config.origins)
            != (&config.host, &config.token, &config.origins)
        {
            return Err(ConfigError::PortConflict { port: config.port });
        }
        let Some(place) = same.routes.iter().position(|other| other.filter == route.filter) else {
            same.config.paths.extend(config.paths);
            same.routes.push(route);
            continue;
        };
        same.routes[place].subscriptions.push(number);
        let served = &mut same.config.paths[place];
        let own = &config.paths[0];
        if served.allows_get != own.allows_get {
            return Err(settings.invalid(format_args!("set allow_get on every .from of {}, or on none", own.path)));
        }
        served.query.extend_from_slice(&own.query);
        served.used_fields.extend_from_slice(&own.used_fields);
    }
    ports.iter().try_for_each(check_queries)?;
    Ok(ports)
}

/// Checks that query parameters are listed only where the body is split into objects.
fn check_queries(ServedPort { settings, config, .. }: &ServedPort<'_>) -> Result<(), ConfigError> {
    let is_raw = |path: &str| config.paths.iter().any(|of| of.is_whole && http_path::overlap(&of.path, path));
    let Some(served) = config.paths.iter().find(|of| !of.query.is_empty() && is_raw(&of.path)) else { return Ok(()) };
    let why = "needs a JSON body or a form; with another format, capture the field in the path: /{name}";
    Err(settings.invalid(format_args!("query at {} {why}", served.path)))
}

/// Builds the listener configuration for a single path.
fn server(settings: &ConnectorSettings) -> Result<HttpSourceConfig, ConfigError> {
    let has = |name: &&str| settings.get(name).is_some();
    if let Some(name) = ["proxy", "ca_file", "cert_file"].into_iter().find(has)
        && !["url", "base_url"].iter().any(has)
    {
        let why = "applies only to requests to a url, and rarog listens without TLS; remove it";
        return Err(settings.invalid(format_args!("{name} {why}")));
    }
    let host = settings.text("host")?.unwrap_or_else(|| DEFAULT_HOST.into());
    let port = settings.integer("port")?.and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or_else(|| settings.invalid("specify the port to listen on"))?;
    let path = settings.text("path")?.unwrap_or_else(|| DEFAULT_PATH.into());
    let path = if path.starts_with('/') { path } else { format!("/{path}") };
    let served = ServedPath {
        path,
        is_whole: settings.flag(WHOLE_MESSAGES)?,
        query: settings.items("query")?,
        allows_get: settings.flag("allow_get")?,
        used_fields: settings.texts(USED_FIELDS)?,
    };
    let origin = |text: &String| {
        let why = "is not an origin; write the scheme, host and port of the page, as in https://app.example, or *";
        normalize_origin(text).ok_or_else(|| settings.invalid(format_args!("cors_origins: `{text}` {why}")))
    };
    Ok(HttpSourceConfig {
        paths: vec![served],
        origins: settings.items("cors_origins")?.iter().map(origin).collect::<Result<_, _>>()?,
        token: settings.text("token")?,
        token_file: SecretFile::of(settings, "token"),
        ..HttpSourceConfig::new(host, port, [])
    })
}

#[derive(Debug)]
struct HttpServer(HttpSourceConfig);

impl SourceSetup for HttpServer {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.0.path_list()
    }

    fn overlaps(&self, filter: &str, other: &str) -> bool {
        http_path::overlap(filter, other)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        vec![Resource::Port(self.0.port)]
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let wake = hooks.wake;
        Ok(OpenConnectorSource::Messages(Arc::new(HttpSource::start(self.0, move || wake())?)))
    }
}

impl MessageSource for HttpSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        HttpSource::receive(self, limit)
    }

    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>) {
        HttpSource::acknowledge(self, receipts);
    }

    fn responder(&self) -> Option<&dyn crate::connector::Responder> {
        Some(self)
    }

    fn is_waited_for(&self) -> bool {
        HttpSource::is_waited_for(self)
    }

    fn stop(&self) {
        self.stop_intake();
    }

    fn close(&self, timeout: Duration) {
        HttpSource::close(self, timeout);
    }

    fn matches(&self, filter: &str, topic: &str) -> bool {
        http_path::matches(filter, topic)
    }

    fn listens_on(&self) -> Option<String> {
        Some(self.address().to_string())
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts {
            received: self.counters().received,
            buffered_bytes: self.buffered_bytes(),
            ..MessageCounts::default()
        }
    }
}

#[derive(Debug)]
struct HttpRequests(HttpSinkConfig);

impl SinkSetup for HttpRequests {
    fn sends_messages(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        without_url_secrets(&self.0.target.url.to_string())
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.0.target.resources()
    }

    fn template_kind(&self) -> TemplateKind {
        TemplateKind::Url
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        let SinkHooks { outcomes, trouble, notice, .. } = hooks;
        let failing: Arc<Mutex<Option<String>>> = Arc::default();
        let last_failure = failing.clone();
        let on_trouble = move |report: TroubleReport<'_>| {
            let reason = match &report {
                TroubleReport::Failing { reason, .. } => Some((*reason).to_owned()),
                TroubleReport::Over => None,
            };
            *last_failure.lock() = reason;
            trouble(report);
        };
        let sink = HttpSink::start(self.0, move |all| outcomes(all), Box::new(on_trouble), notice)?;
        Ok(Box::new(OpenHttpSink { sink, failing }))
    }
}

/// An open sink with its current failure reason, if any.
struct OpenHttpSink {
    sink: HttpSink,
    failing: Arc<Mutex<Option<String>>>,
}

impl Sink for OpenHttpSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        self.sink.enqueue(outputs);
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.sink.has_room()
    }

    fn flush(&self, timeout: Duration) -> bool {
        self.sink.flush(timeout)
    }

    fn close(&self, timeout: Duration) {
        _ = self.sink.close(timeout);
    }

    fn is_lingering(&self) -> bool {
        self.sink.is_lingering()
    }

    fn set_input_check(&self, is_input_held: Box<dyn Fn() -> bool + Send + Sync>) {
        self.sink.set_input_check(is_input_held);
    }

    fn confirmed(&self) -> u64 {
        self.sink.counters().confirmed
    }

    fn refused_repeats(&self) -> u64 {
        self.sink.counters().refused_repeats
    }

    fn state(&self) -> ConnectionState {
        let mut failing = self.failing.lock();
        // Only another output could show that the server has recovered.
        if self.sink.pending() == 0 {
            *failing = None;
        }
        failing.clone().map_or(ConnectionState::Connected, ConnectionState::Disconnected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::{named, text};

    fn settings(own: &[(&str, SettingValue)], of_use: &[(&str, &str)]) -> ConnectorSettings {
        let of_use: Vec<(&str, SettingValue)> = of_use.iter().map(|(name, value)| (*name, text(value))).collect();
        let of_use = named(&of_use);
        let of_connector = named(own);
        ConnectorSettings { connector: "C".into(), declaration: &HTTP, of_use, of_connector }
    }

    #[test]
    fn merges_use_and_connector_parameters() {
        let own = [
            ("base_url", text("http://h/api")),
            ("path", text("/listens/here")),
            ("timeout", SettingValue::Duration(2_000_000_000)),
            ("headers", text("X-A: 1\nX-B: 2\n")),
            ("token", text("t")),
            ("port", text("8080")),
        ];
        let used = settings(&own, &[("path", "events"), ("method", "put")]);
        let target = sink_config(&used, &mut Warnings::default()).expect("it can be used").target;
        assert_eq!((target.url.to_string().as_str(), &*target.method), ("http://h/api/events", "PUT"));
        assert_eq!((target.timeout.as_secs(), target.headers.len(), target.token.as_deref()), (2, 2, Some("t")));
        let config = server(&settings(&own, &[])).expect("it can be used");
        assert_eq!((&*config.host, config.port, &*config.path_list()), ("127.0.0.1", 8080, "/listens/here"));
        assert_eq!(server(&settings(&own, &[("path", "in")])).expect("it can be used").path_list(), "/in");
    }

    #[test]
    fn sink_warns_of_a_connector_path_that_nothing_uses() {
        let own = [("url", text("http://h")), ("path", text("insert")), ("port", text("8080"))];
        for (own, of_use, count) in [(&own[..2], &[][..], 1), (&own[..2], &[("path", "other")], 0), (&own, &[], 0)] {
            let mut warnings = Warnings::default();
            sink_config(&settings(own, of_use), &mut warnings).expect("it can be used");
            assert_eq!(warnings.into_vec().len(), count);
        }
    }

    #[test]
    fn config_errors_name_the_connector() {
        let h = text("http://h");
        let wrong = |own: &[(&str, SettingValue)], of_use: &[(&str, &str)]| {
            sink_config(&settings(own, of_use), &mut Warnings::default()).expect_err("it cannot be used").to_string()
        };
        for (error, part) in [
            (wrong(&[], &[]), "url"),
            (wrong(&[("url", text("ftp://h"))], &[]), "https://"),
            (wrong(&[("url", h.clone())], &[("method", "GET")]), "POST, PUT or PATCH"),
            (wrong(&[("url", h.clone()), ("headers", SettingValue::Integer(1))], &[]), "headers"),
            (wrong(&[("url", h.clone())], &[("path", "a b")]), "%20"),
            (wrong(&[("url", h)], &[("path", "of/{sensor}")]), "%7Bsensor%7D"),
            (server(&settings(&[], &[])).expect_err("no port").to_string(), "port"),
        ] {
            assert!(error.starts_with("connector C: ") && error.contains(part), "{error}");
        }
        assert!(webhook("mailto:me").is_err_and(|error| error.to_string().starts_with(".alert: ")));
    }

    #[test]
    fn paths_of_a_port_share_a_server() {
        let own = [("port", text("8080"))];
        let uses = [settings(&own, &[]), settings(&own, &[("path", "b")]), settings(&own, &[])];
        let ports = served_ports(&uses).expect("they can be served");
        let [ServedPort { config, routes, .. }] = &ports[..] else { panic!("{ports:?}") };
        assert_eq!((&*config.path_list(), routes.len()), ("/, /b", 2));
        assert_eq!(routes[0].subscriptions, [0, 2]);
        let other = settings(&[("port", text("8080")), ("token", text("t"))], &[]);
        let error = served_ports(&[uses[0].clone(), other]).expect_err("a port has one token").to_string();
        assert!(error.contains("8080"), "{error}");
    }
}
