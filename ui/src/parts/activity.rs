//! Tiles that show current throughput as a large number with a caption.

use maud::{Html, html};
use rarog_api::types::Activity;
use rarog_api::units::{short, span};

/// The placeholder for an unknown or inapplicable value.
pub const NOTHING: &str = "–";

/// Renders one tile of a `<dl>`.
pub fn tile(name: &str, value: &str, meaning: Html) -> Html {
    html! { div.tile { dt { (name) } dd { span.value { (value) } span.meaning { (meaning) } } } }
}

/// Renders the input rate, output rate and lag tiles.
pub fn tiles(activity: Option<Activity>, of_rates: &str) -> Html {
    let rate = |of: fn(Activity) -> f64| activity.map_or_else(|| NOTHING.into(), |activity| short(of(activity)));
    let of_lag = match activity {
        Some(Activity { quiet_ms: Some(quiet), .. }) => format!("no events for {}", span(quiet.try_into().ok())),
        Some(Activity { lag_ms: Some(_), .. }) => "watermark lag behind the wall clock".into(),
        Some(_) => "measured only for windows that receive events".into(),
        None => "unknown".into(),
    };
    html! {
        (tile("Events in", &rate(|of| of.events_in_per_second), html! { (of_rates) }))
        (tile("Results out", &rate(|of| of.events_out_per_second), html! { (of_rates) }))
        (tile("Lag", &lag(activity.unwrap_or_default()), html! { (of_lag) }))
    }
}

/// Formats an event-time lag.
pub fn lag(activity: Activity) -> String {
    match activity {
        Activity { quiet_ms: Some(_), .. } => "quiet".into(),
        Activity { lag_ms: None, .. } => NOTHING.into(),
        Activity { lag_ms, .. } => span(lag_ms),
    }
}
