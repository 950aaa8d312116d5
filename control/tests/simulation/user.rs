//! A simulated client of the coordinators' REST API.

use crate::simulation::coordinator;
use crate::simulation::net::Host;
use crate::simulation::world::World;
use hyper::Method;
use parking_lot::Mutex;
use rarog_api::http_client::HttpClient;
use rarog_model::ids::CoordinatorId;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// A request and its target coordinator.
pub struct ClientRequest {
    pub node: CoordinatorId,
    pub method: Method,
    pub path: String,
    pub body: Value,
    /// Whether concurrent faults are allowed to make the request fail.
    pub may_fail: bool,
}

pub type RequestQueue = Arc<Mutex<VecDeque<ClientRequest>>>;

const TIMEOUT_S: u64 = 10;

/// Sends queued requests forever.
pub async fn run(requests: RequestQueue, host: Host, world: Arc<World>) -> turmoil::Result {
    let http = HttpClient::new(host.seams().net);
    loop {
        let next = requests.lock().pop_front();
        if let Some(ClientRequest { node, method, path, body, may_fail }) = next {
            let url = coordinator::url(node);
            let headers = [("content-type", "application/json")];
            let body = serde_json::to_vec(&body)?.into();
            let timeout = Duration::from_secs(TIMEOUT_S);
            let answer = match http.request(&url, method.clone(), &path, &headers, body, timeout).await {
                Ok(answer) => answer,
                Err(error) if may_fail => {
                    world.note(format_args!("{method} {path} at {url}: {error}"));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            world.note(format_args!("{method} {path} at {url}: {}", answer.status));
            let text = String::from_utf8_lossy(&answer.body);
            assert!(may_fail || answer.status.is_success(), "{method} {path}: {} {text}", answer.status);
            world.answered();
        }
        sleep(Duration::from_millis(10)).await;
    }
}
