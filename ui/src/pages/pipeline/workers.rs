//! The workers that compute a pipeline, with their load and state.

use maud::{Html, html};
use rarog_api::types::PipelineSpread;
use rarog_api::units::{percent, short, size};

pub fn section(PipelineSpread { threads, workers, shortage, hot_key }: &PipelineSpread) -> Html {
    let total_ns: u64 = workers.iter().map(|of| of.processing_time_ns).sum();
    html! {
        section.card aria-labelledby="spread" {
            h2 #spread { "Workers" }
            p.lead { "Events and shares count from the last start of the pipeline." }
            table.cards {
                thead { tr {
                    th scope="col" { "Worker" }
                    @for name in ["Threads", "Events read", "Share of the work", "State"] { th.number scope="col" { (name) } }
                } }
                tbody { @for of in workers { tr {
                    th scope="row" { (of.worker_id) }
                    td.number data-label="Threads" { (threads) }
                    td.number data-label="Events read" { (short(of.events_in as f64)) }
                    td.number data-label="Share of the work" { (percent(of.processing_time_ns as f64 / total_ns.max(1) as f64)) }
                    td.number data-label="State" { (size(of.state_bytes)) }
                } } }
            }
            @if let Some(why) = shortage { p { "It lacks workers: " (why) "." } }
            @if let Some(hot) = hot_key { p { "The load is uneven: " (hot) "." } }
        }
    }
}
