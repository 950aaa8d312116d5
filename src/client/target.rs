//! Selects a command's servers and API key. In order of precedence: the command line, the environment, the current
//! context, the local coordinator.
//!
//! Invariant: a context's key is sent only to that context's coordinators.

use super::contexts::{ClusterContext, Contexts, normalized};
use crate::args::Cluster;
use crate::failure::Failure;
use rarog_control::worker::RUN_REFUSAL;
use rarog_runtime::files;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The default coordinator URL.
pub const LOCAL: &str = "http://127.0.0.1:9100";

/// Whether the selected coordinator has turned out to be `rarog run`.
static IS_RUN: AtomicBool = AtomicBool::new(false);

/// Runs a command, and repeats it as with `--server` if `rarog run` refuses its request for a cluster.
pub fn with_run_fallback<A, T>(command: impl Fn(&A) -> Result<T, Failure>, args: &A) -> Result<T, Failure> {
    match command(args) {
        Err(failure) if failure.message == RUN_REFUSAL => {
            IS_RUN.store(true, Relaxed);
            command(args)
        }
        result => result,
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// URLs without a trailing slash. Any of them can serve a request.
    pub servers: Vec<String>,
    /// The API key.
    pub key: Option<String>,
    /// Whether the target is a single worker rather than a cluster.
    pub is_worker: bool,
    /// The context that has the servers.
    pub context: Option<String>,
}

impl Target {
    /// Resolves the target from the arguments, the environment and the contexts file.
    pub fn of(args: &Cluster) -> Result<Target, Failure> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let target = choose(args, &variable, Contexts::load)?;
        Ok(Target { is_worker: target.is_worker || IS_RUN.load(Relaxed), ..target })
    }

    /// Creates a cluster target and normalizes its URLs.
    pub fn new(servers: &[String], key: Option<String>) -> Target {
        Target { servers: normalized(servers), key, is_worker: false, context: None }
    }
}

/// Returns the servers of the user's contexts, and the default one.
pub fn own_servers() -> Vec<String> {
    let contexts = Contexts::load().map(|all| all.contexts).unwrap_or_default();
    contexts.into_values().flat_map(|context| normalized(&context.coordinators)).chain([LOCAL.into()]).collect()
}

fn read_key(path: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(path).map_err(|error| Failure::usage(files::cannot_read(path, &error)))?;
    let key = text.lines().map(str::trim).find(|line| !line.is_empty());
    key.map(String::from).ok_or_else(|| Failure::usage(format!("{} contains no key", path.display())))
}

fn choose(
    args: &Cluster,
    variable: &dyn Fn(&str) -> Option<String>,
    contexts: impl FnOnce() -> Result<Contexts, Failure>,
) -> Result<Target, Failure> {
    let given = args.api_key_file.as_deref().map(read_key).transpose()?.or_else(|| args.api_key.clone());
    let key = match (given.clone().or_else(|| variable("RAROG_API_KEY")), variable("RAROG_API_KEY_FILE")) {
        (None, Some(path)) => Some(read_key(Path::new(&path))?),
        (key, _) => key,
    };
    let key = || key.clone();
    if let Some(worker) = &args.server {
        return Ok(Target { is_worker: true, ..Target::new(std::slice::from_ref(worker), key()) });
    }
    if !args.coordinator.is_empty() {
        return Ok(Target::new(&args.coordinator, key()));
    }
    if let Some(name) = &args.context {
        let contexts = contexts()?;
        let ClusterContext { coordinators, api_key, .. } = contexts.named(name)?;
        let key = given.or_else(|| api_key.clone()).or_else(key);
        return Ok(Target { context: Some(name.clone()), ..Target::new(coordinators, key) });
    }
    if let Some(urls) = variable("RAROG_COORDINATOR") {
        return Ok(Target::new(&urls.split(',').map(String::from).collect::<Vec<_>>(), key()));
    }
    let contexts = contexts()?;
    match variable("RAROG_CONTEXT").or_else(|| contexts.current.clone()) {
        Some(name) => {
            let ClusterContext { coordinators, api_key, .. } = contexts.named(&name)?;
            Ok(Target { context: Some(name), ..Target::new(coordinators, key().or_else(|| api_key.clone())) })
        }
        None => Ok(Target::new(&[LOCAL.into()], key())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contexts() -> Result<Contexts, Failure> {
        let context = |url: &str| ClusterContext {
            coordinators: vec![url.into()],
            api_key: Some(format!("key of {url}")),
            members: Vec::new(),
        };
        let contexts = [("one".to_owned(), context("http://one")), ("two".to_owned(), context("http://two/"))];
        Ok(Contexts { current: Some("one".into()), contexts: contexts.into() })
    }

    fn chosen(args: &Cluster, variables: &[(&str, &str)]) -> (String, Option<String>) {
        let variable = |name: &str| variables.iter().find(|(of, _)| *of == name).map(|(_, value)| value.to_string());
        let Ok(target) = choose(args, &variable, contexts) else { panic!("there is such a context") };
        (target.servers.join(","), target.key)
    }

    #[test]
    fn precedence_is_flags_then_env_then_context() {
        let some = |text: &str| Some(text.to_owned());
        let nothing = Cluster::default();
        let named = Cluster { context: some("two"), ..Cluster::default() };
        let given = Cluster { coordinator: vec!["c:1/".into(), "https://d".into()], ..Cluster::default() };
        let urls = ("RAROG_COORDINATOR", "http://e");
        let key = ("RAROG_API_KEY", "variable");
        let name = ("RAROG_CONTEXT", "two");
        for (args, variables, servers, shown) in [
            (&nothing, &[][..], "http://one", some("key of http://one")),
            (&nothing, &[key], "http://one", some("variable")),
            (&nothing, &[name], "http://two", some("key of http://two/")),
            (&nothing, &[name, urls], "http://e", None),
            (&named, &[urls, key], "http://two", some("key of http://two/")),
            (&given, &[urls, name], "http://c:1,https://d", None),
            (&given, &[key], "http://c:1,https://d", some("variable")),
        ] {
            assert_eq!(chosen(args, variables), (servers.to_owned(), shown), "{args:?} {variables:?}");
        }
        let mine = Cluster { api_key: some("mine"), ..named };
        assert_eq!(chosen(&mine, &[key]).1, some("mine"));
    }

    #[test]
    fn defaults_to_local_coordinator() {
        let target = choose(&Cluster::default(), &|_| None, || Ok(Contexts::default()));
        assert_eq!(target.ok(), Some(Target::new(&[LOCAL.into()], None)));
        let unknown = Cluster { context: Some("tow".into()), ..Cluster::default() };
        let message = choose(&unknown, &|_| None, contexts).err().map(|failure| failure.message);
        assert_eq!(message.as_deref(), Some("there is no context tow; did you mean two?"));
    }
}
