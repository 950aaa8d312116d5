//! Which servers a command talks to, and with which key: the command line wins over the environment, that over the context in
//! use, and that over the coordinator on this machine.
//!
//! Invariant: the key of a context is shown to the coordinators of that context only.

use super::contexts::{ClusterContext, Contexts};
use crate::args::Cluster;
use crate::failure::Failure;

/// Where a coordinator is if nobody says anything.
pub const LOCAL: &str = "http://127.0.0.1:9100";

#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// URLs without a slash at the end; any of them answers.
    pub servers: Vec<String>,
    /// Shown to them.
    pub key: Option<String>,
    /// Is it one worker, and no cluster?
    pub is_worker: bool,
}

impl Target {
    /// What the arguments mean here and now.
    pub fn of(args: &Cluster) -> Result<Target, Failure> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        choose(args, &variable, Contexts::load)
    }

    /// These servers, with this key.
    pub fn new(servers: &[String], key: Option<String>) -> Target {
        let servers = servers.iter().map(|url| with_scheme(url.trim().trim_end_matches('/'))).collect();
        Target { servers, key, is_worker: false }
    }
}

fn with_scheme(url: &str) -> String {
    if url.contains("://") { url.into() } else { format!("http://{url}") }
}

fn choose(
    args: &Cluster,
    variable: &dyn Fn(&str) -> Option<String>,
    contexts: impl FnOnce() -> Result<Contexts, Failure>,
) -> Result<Target, Failure> {
    let key = || args.api_key.clone().or_else(|| variable("RAROG_API_KEY"));
    if let Some(worker) = &args.server {
        return Ok(Target { is_worker: true, ..Target::new(std::slice::from_ref(worker), key()) });
    }
    if !args.coordinator.is_empty() {
        return Ok(Target::new(&args.coordinator, key()));
    }
    if let Some(name) = &args.context {
        let contexts = contexts()?;
        let ClusterContext { coordinators, api_key } = contexts.named(name)?;
        return Ok(Target::new(coordinators, args.api_key.clone().or_else(|| api_key.clone()).or_else(key)));
    }
    if let Some(urls) = variable("RAROG_COORDINATOR") {
        return Ok(Target::new(&urls.split(',').map(String::from).collect::<Vec<_>>(), key()));
    }
    let contexts = contexts()?;
    match variable("RAROG_CONTEXT").or_else(|| contexts.current.clone()) {
        Some(name) => {
            let ClusterContext { coordinators, api_key } = contexts.named(&name)?;
            Ok(Target::new(coordinators, key().or_else(|| api_key.clone())))
        }
        None => Ok(Target::new(&[LOCAL.into()], key())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contexts() -> Result<Contexts, Failure> {
        let context =
            |url: &str| ClusterContext { coordinators: vec![url.into()], api_key: Some(format!("key of {url}")) };
        let contexts = [("one".to_owned(), context("http://one")), ("two".to_owned(), context("http://two/"))];
        Ok(Contexts { current: Some("one".into()), contexts: contexts.into() })
    }

    fn chosen(args: &Cluster, variables: &[(&str, &str)]) -> (String, Option<String>) {
        let variable = |name: &str| variables.iter().find(|(of, _)| *of == name).map(|(_, value)| value.to_string());
        let Ok(target) = choose(args, &variable, contexts) else { panic!("there is such a context") };
        (target.servers.join(","), target.key)
    }

    #[test]
    fn the_command_line_wins_over_the_environment_and_that_over_the_context() {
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
    fn without_contexts_it_is_the_coordinator_on_this_machine() {
        let target = choose(&Cluster::default(), &|_| None, || Ok(Contexts::default()));
        assert_eq!(target.ok(), Some(Target::new(&[LOCAL.into()], None)));
        let unknown = Cluster { context: Some("tow".into()), ..Cluster::default() };
        let message = choose(&unknown, &|_| None, contexts).err().map(|failure| failure.message);
        assert_eq!(message.as_deref(), Some("there is no context tow; did you mean two?"));
    }
}
