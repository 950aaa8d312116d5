//! A minimal Docker client that addresses the containers of one Compose project by service name.
//!
//! Uses plain HTTP over the engine's socket. Invariant: it never touches another project's containers.

use rarog_testkit::rest::{Response, exchange};
use serde_json::{Value, json};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

/// Timeout per call. Stopping a container waits for its process to exit.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Docker {
    socket: PathBuf,
    project: String,
}

/// A container's attachment to the project's network.
#[derive(Debug, Clone)]
pub struct NetworkAttachment {
    network: String,
    address: String,
    aliases: Value,
}

impl Docker {
    /// Creates a client for the engine at `socket`, restricted to `project`.
    pub fn new(socket: PathBuf, project: String) -> Docker {
        Docker { socket, project }
    }

    /// The engine's version.
    pub fn engine(&self) -> String {
        let version = self.call_ok("GET", "/version", None).json();
        format!("Docker {}", version["Version"].as_str().unwrap_or("of unknown version"))
    }

    /// Kills a container with SIGKILL.
    pub fn kill(&self, service: &str) {
        self.act(service, "kill?signal=KILL");
    }

    /// Restarts a stopped container with its existing file system and volumes.
    pub fn start(&self, service: &str) {
        self.act(service, "start");
    }

    /// Sends SIGTERM to a container and waits for it to exit.
    pub fn stop(&self, service: &str) {
        self.act(service, "stop?t=15");
    }

    /// Freezes a container's processes.
    pub fn pause(&self, service: &str) {
        self.act(service, "pause");
    }

    /// Resumes a paused container.
    pub fn unpause(&self, service: &str) {
        self.act(service, "unpause");
    }

    /// Disconnects a container from its network and returns its former attachment.
    pub fn disconnect(&self, service: &str) -> NetworkAttachment {
        let inspected = self.inspect(service);
        let networks = inspected["NetworkSettings"]["Networks"].as_object().expect("it is in a network");
        let (network, endpoint) = networks.iter().next().expect("it is in a network");
        let address = endpoint["IPAddress"].as_str().expect("it has an address").to_owned();
        let attachment = NetworkAttachment { network: network.clone(), address, aliases: endpoint["Aliases"].clone() };
        let body = json!({"Container": inspected["Id"], "Force": true});
        self.call_ok("POST", &format!("/networks/{network}/disconnect"), Some(&body));
        attachment
    }

    /// Reconnects a container with the same aliases and address, so open connections survive.
    pub fn connect(&self, service: &str, attachment: &NetworkAttachment) {
        let endpoint = json!({"IPAMConfig": {"IPv4Address": attachment.address}, "Aliases": attachment.aliases});
        let body = json!({"Container": self.id(service), "EndpointConfig": endpoint});
        self.call_ok("POST", &format!("/networks/{}/connect", attachment.network), Some(&body));
    }

    /// Blocks or restores the route from one container to another, with a helper container in the network of the first.
    pub fn set_route(&self, from: &str, to: &str, is_open: bool) {
        let networks = self.inspect(to)["NetworkSettings"]["Networks"].take();
        let address =
            networks.as_object().and_then(|of| of.values().next()?["IPAddress"].as_str()).expect("it has an address");
        let helper = json!({
            "Image": self.inspect("driver")["Image"],
            "Entrypoint": ["ip", "route", if is_open { "del" } else { "add" }, "blackhole", address],
            "HostConfig": {"NetworkMode": format!("container:{}", self.id(from)), "CapAdd": ["NET_ADMIN"]},
        });
        let created = self.call_ok("POST", "/containers/create", Some(&helper)).json();
        let path = format!("/containers/{}", created["Id"].as_str().expect("containers have ids"));
        self.call_ok("POST", &format!("{path}/start"), None);
        let ended = self.call_ok("POST", &format!("{path}/wait"), None).json();
        self.call_ok("DELETE", &path, None);
        assert_eq!(ended["StatusCode"], 0, "cannot change the route from {from} to {to}");
    }

    /// Sets a running container's memory limit in MiB.
    pub fn limit_memory(&self, service: &str, mib: u64) {
        let bytes = mib << 20;
        let body = json!({"Memory": bytes, "MemorySwap": bytes});
        self.call_ok("POST", &format!("/containers/{}/update", self.id(service)), Some(&body));
    }

    pub fn is_running(&self, service: &str) -> bool {
        self.inspect(service)["State"]["Running"] == true
    }

    /// Returns whether the container exited on SIGKILL. Docker does not reliably detect OOM kills.
    pub fn was_killed(&self, service: &str) -> bool {
        let state = &self.inspect(service)["State"];
        state["Running"] == false && state["ExitCode"] == 137
    }

    /// Returns a container's log.
    pub fn log(&self, service: &str) -> String {
        self.call_ok("GET", &format!("/containers/{}/logs?stdout=1&stderr=1", self.id(service)), None).body
    }

    /// Recreates a container with empty volumes, without starting it.
    pub fn replace_with_empty(&self, service: &str) {
        let old = self.inspect(service);
        let id = old["Id"].as_str().expect("containers have ids");
        let volumes: Vec<&str> =
            old["Mounts"].as_array().into_iter().flatten().filter_map(|it| it["Name"].as_str()).collect();
        let labels: Vec<Value> = volumes
            .iter()
            .map(|name| self.call_ok("GET", &format!("/volumes/{name}"), None).json()["Labels"].clone())
            .collect();
        self.call_ok("DELETE", &format!("/containers/{id}?force=1"), None);
        for (name, labels) in volumes.iter().zip(labels) {
            self.call_ok("DELETE", &format!("/volumes/{name}"), None);
            self.call_ok("POST", "/volumes/create", Some(&json!({"Name": name, "Labels": labels})));
        }
        let mut body = old["Config"].clone();
        body["HostConfig"] = old["HostConfig"].clone();
        let endpoints = old["NetworkSettings"]["Networks"].as_object().expect("it was in a network");
        let endpoint = |of: &Value| json!({"IPAMConfig": of["IPAMConfig"], "Aliases": of["Aliases"]});
        let endpoints = endpoints.iter().map(|(name, of)| (name.clone(), endpoint(of)));
        body["NetworkingConfig"] = json!({"EndpointsConfig": serde_json::Map::from_iter(endpoints)});
        let name = old["Name"].as_str().unwrap_or_default().trim_start_matches('/');
        self.call_ok("POST", &format!("/containers/create?name={name}"), Some(&body));
    }

    fn act(&self, service: &str, action: &str) {
        self.call_ok("POST", &format!("/containers/{}/{action}", self.id(service)), None);
    }

    fn inspect(&self, service: &str) -> Value {
        self.call_ok("GET", &format!("/containers/{}/json", self.id(service)), None).json()
    }

    /// The id of a service's container, running or not.
    fn id(&self, service: &str) -> String {
        let labels = [("project", &*self.project), ("service", service)];
        let labels: Vec<String> =
            labels.iter().map(|(key, value)| format!("com.docker.compose.{key}={value}")).collect();
        let filter = json!({"label": labels}).to_string().replace('"', "%22");
        let found = self.call_ok("GET", &format!("/containers/json?all=1&filters={filter}"), None).json();
        let id = found[0]["Id"].as_str();
        id.unwrap_or_else(|| panic!("project {} has no container for {service}", self.project)).to_owned()
    }

    /// Calls the engine and panics on failure.
    fn call_ok(&self, method: &str, path: &str, body: Option<&Value>) -> Response {
        let response = self.call(method, path, body);
        let response =
            response.unwrap_or_else(|error| panic!("the Docker engine at {}: {error}", self.socket.display()));
        assert!(response.status < 400, "the Docker engine rejected {method} {path}: {response}");
        response
    }

    fn call(&self, method: &str, path: &str, body: Option<&Value>) -> std::io::Result<Response> {
        let mut stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(CALL_TIMEOUT))?;
        let body = body.map(Value::to_string).unwrap_or_default();
        exchange(&mut stream, "docker", method, path, &[("content-type", "application/json")], body.as_bytes())
    }
}
