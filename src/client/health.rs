//! `rarog health`: a single request to one server, for container health checks and scripts.

use super::call::ClusterClient;
use super::target::Target;
use super::wording::shown;
use crate::args::HealthArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, print};
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
struct Health(Value);

impl Document for Health {
    const SCHEMA: &'static str = "rarog.health/1";

    fn text(&self, _: Style) -> String {
        let text = |field: &str| shown(self.0[field].as_str().unwrap_or_default());
        format!("{} {}\n", text("role"), text("status"))
    }
}

/// Prints the server's role and status.
pub fn health(args: &HealthArgs) -> Result<(), Failure> {
    // The health endpoint needs no key.
    let client = ClusterClient::to(Target::new(std::slice::from_ref(&args.url), None), &args.trust, args.timeout)?;
    print(&Health(client.get("/health")?), args.json);
    Ok(())
}
