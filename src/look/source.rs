//! Opens a source for inspection without affecting its other consumers.
//!
//! A broker connection uses a non-persistent session, a unique client id and no acknowledgements. Data sent directly to
//! this host (HTTP, TCP) is acknowledged, so that senders continue.

use crate::args::LookArgs;
use crate::failure::Failure;
use crate::program;
use parking_lot::Mutex;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::{ConnectionState, Incident, OpenConnectorSource, SourceHooks, Warnings};
use rarog_lang::plan::Connector;
use rarog_lang::topic::TopicSyntax;
use rarog_lang::value::Value;
use rarog_lang::value::text::to_text;
use rarog_runtime::support::error::PipelineError;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::settings;
use rarog_runtime::wiring::filled_in;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

/// The source being inspected.
pub struct InspectedSource {
    /// The connector, as a program would declare it.
    pub connector: Connector,
    /// The display name: an address or a path.
    pub name: String,
    /// The topic filters, if the source has topics.
    pub filters: Vec<String>,
    pub syntax: TopicSyntax,
    /// The source's failure, if any.
    pub failure: Arc<Mutex<Option<Failure>>>,
}

impl InspectedSource {
    /// Takes the source's failure, if any.
    pub fn take_failure(&self) -> Option<Failure> {
        self.failure.lock().take()
    }
}

/// Opens the source. `wake` is notified of new data and failures.
pub fn open(args: &LookArgs, wake: SyncSender<()>) -> Result<(InspectedSource, OpenConnectorSource), Failure> {
    // Only a broker has topics.
    let is_broker = !args.topics.is_empty() && ["ws://", "wss://"].iter().any(|of| args.source.starts_with(of));
    let source = if is_broker { format!("mqtt+{}", args.source) } else { args.source.clone() };
    let connector = connector(&source).map_err(Failure::usage)?;
    let declared = rarog_connectors::kind(&connector.kind).map(|kind| kind.declaration().topic_syntax);
    let syntax = declared.unwrap_or(TopicSyntax::Path);
    let of_url = connector.params.iter().find(|(name, _)| &**name == "topic").map(|(_, topic)| to_text(topic));
    let all = if syntax == TopicSyntax::Kafka { "*" } else { syntax.marks().2 };
    let filters = match (syntax, &args.topics[..]) {
        (TopicSyntax::Path, []) => Vec::new(),
        (TopicSyntax::Path, _) => return Err(Failure::usage(format!("{} has no topics; omit them", args.source))),
        (_, []) => vec![of_url.filter(|_| syntax != TopicSyntax::Mqtt).unwrap_or_else(|| all.to_owned())],
        (_, topics) => topics.to_vec(),
    };
    if let Some(shared) = filters.iter().find(|filter| filter.starts_with("$share/")) {
        let own = shared.splitn(3, '/').nth(2).unwrap_or(all);
        let message = format!("{shared} would take messages from the other subscribers that share it; look at {own}");
        return Err(Failure::usage(message));
    }
    let text = |text: &str| Value::Str(text.into());
    let uses: Vec<Vec<(Arc<str>, Value)>> = match &filters[..] {
        [] => vec![Vec::new()],
        filters => {
            filters.iter().map(|filter| vec![("topic".into(), text(filter)), ("qos".into(), Value::Int(0))]).collect()
        }
    };
    let secrets = Secrets::of_run();
    let filled = filled_in::connector(&secrets, &connector).map_err(PipelineError::from)?;
    let of_use = uses.iter().map(|params| settings::of_use(&filled, params)).collect::<Result<Vec<_>, _>>();
    let (kinds, uses): (Vec<_>, Vec<_>) = of_use.map_err(PipelineError::from)?.into_iter().unzip();
    let planned = kinds[0].sources(&uses, &ClientIdentity::of_observer(), &mut Warnings::default());
    // A connector uses one connection for all topics.
    let planned = planned.map_err(|error| Failure::usage(secrets.redact_text(&error.to_string())))?.into_iter().next();
    let mut setup = planned.ok_or_else(|| Failure::usage("nothing can be read there"))?.setup;
    setup.set_schema_compiler(rarog_runtime::wiring::schemas::compile);
    setup.set_connect_timeout(Some(args.connect_timeout));
    let failure = Arc::new(Mutex::new(None));
    let name = secrets.redact_text(&setup.describe());
    let source = setup.open(0, hooks(name.clone(), &failure, wake, secrets)).map_err(PipelineError::from)?;
    if let OpenConnectorSource::Messages(messages) = &source
        && let Some(address) = messages.listens_on()
    {
        say_line!("listening on {address}");
    }
    Ok((InspectedSource { connector, name, filters, syntax, failure }, source))
}

/// Returns hooks that log connection changes and record the first failure.
fn hooks(what: String, failure: &Arc<Mutex<Option<Failure>>>, wake: SyncSender<()>, secrets: Secrets) -> SourceHooks {
    let keep = |failure: &Arc<Mutex<Option<Failure>>>, wake: &SyncSender<()>| {
        let failure = failure.clone();
        let wake = wake.clone();
        move |cause: Failure| {
            failure.lock().get_or_insert(cause);
            _ = wake.try_send(());
        }
    };
    let of_state = keep(failure, &wake);
    let of_text = keep(failure, &wake);
    SourceHooks {
        incident: Arc::new(|incident| {
            if let Incident::InputGap(text) = incident {
                say_line!("warning: {text}");
            }
        }),
        state: Box::new(move |state| match state {
            ConnectionState::Connected => say_line!("{what}: connected"),
            ConnectionState::Disconnected(reason) => {
                say_line!("{what}: not connected, trying again: {}", secrets.redact_text(reason));
            }
            ConnectionState::Failed(error) => {
                of_state(secrets.redact(error.clone()).into());
            }
            ConnectionState::Connecting | ConnectionState::Closed => {}
        }),
        failed: Box::new(move |error| of_text(Failure::usage(error.to_string()))),
        // Ignore notices: only the messages matter here.
        notice: Arc::new(|_| ()),
        lost: Box::new(|lost| {
            say_line!("{} messages arrived faster than they can be shown, and are not counted", lost.count)
        }),
        // If the channel is full, a wakeup is already pending.
        wake: Arc::new(move || _ = wake.try_send(())),
    }
}

/// Returns the connector for a URL, a file path or `-`.
fn connector(source: &str) -> Result<Connector, String> {
    let path = Path::new(source);
    let is_url = source
        .split_once(':')
        .is_some_and(|(scheme, _)| scheme.len() > 1 && !path.exists() && !scheme.contains(['/', '.']));
    match source {
        "-" => Ok(Connector { name: "input".into(), kind: "stdin".into(), params: Vec::new() }),
        url if is_url && url.starts_with("http") => http_listener(url),
        url if is_url => {
            let name = if ["mqtt", "kafka", "nats", "jetstream"].iter().any(|scheme| url.starts_with(scheme)) {
                "broker"
            } else {
                "source"
            };
            program::connector_of_url(name, url).map_err(|cause| format!("{url}: {cause}"))
        }
        path => {
            let params = vec![("path".into(), Value::Str(path.into()))];
            Ok(Connector { name: "file".into(), kind: "file".into(), params })
        }
    }
}

/// Returns an HTTP connector that listens at `url` for requests from devices.
fn http_listener(url: &str) -> Result<Connector, String> {
    let hint = "rarog listens for requests from clients; specify a local address with a port, such as http://localhost:8080/events";
    let rest = url.strip_prefix("http://").ok_or_else(|| format!("{url}: {hint}"))?;
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = address.rsplit_once(':').ok_or_else(|| format!("{url} has no port: {hint}"))?;
    let port: u16 = port.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("{url} has no port: {hint}"))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let text = |text: String| Value::Str(text.into());
    let mut params: Vec<(Arc<str>, Value)> = vec![("port".into(), Value::Int(port.into()))];
    params.extend((host != "localhost").then(|| ("host".into(), text(host.into()))));
    params.push(("path".into(), text(format!("/{path}"))));
    Ok(Connector { name: "door".into(), kind: "http".into(), params })
}
