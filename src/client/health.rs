//! `rarog health`: one question to one server, for health checks of containers and for scripts.

use super::call::ClusterClient;
use super::show::{Document, print};
use super::style::Style;
use super::target::Target;
use super::wording::shown;
use crate::args::HealthArgs;
use crate::failure::Failure;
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

/// Prints what the server says of itself.
pub fn health(args: &HealthArgs) -> Result<(), Failure> {
    // Whoever is asked need not know a key.
    let client = ClusterClient::to(Target::new(std::slice::from_ref(&args.url), None), &args.trust, args.timeout)?;
    print(&Health(client.get("/health")?), args.json);
    Ok(())
}
