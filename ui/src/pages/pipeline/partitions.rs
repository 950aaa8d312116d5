//! The partitions that a pipeline reads, with the largest lag first.

use crate::parts::PAGE_LINES;
use maud::{Html, html};
use rarog_api::types::PartitionLag;
use std::cmp::Reverse;

pub fn section(mut partitions: Vec<PartitionLag>) -> Html {
    partitions.sort_by_key(|partition| Reverse(partition.lag));
    html! {
        section.card aria-labelledby="partitions" {
            h2 #partitions { "Partitions" }
            p.lead { "Lag is the number of records that wait at the server." }
            table.cards {
                thead { tr {
                    th scope="col" { "Topic" } th scope="col" { "Connector" }
                    @for name in ["Partition", "Offset", "Lag"] { th.number scope="col" { (name) } }
                } }
                tbody { @for of in partitions.iter().take(PAGE_LINES) { tr {
                    th scope="row" { code { (of.topic) } } td data-label="Connector" { (of.connector) }
                    td.number data-label="Partition" { (of.partition) }
                    td.number data-label="Offset" { (of.offset) }
                    td.number data-label="Lag" { (of.lag) }
                } } }
            }
            @if partitions.len() > PAGE_LINES { p { "And " (partitions.len() - PAGE_LINES) " more with less lag." } }
        }
    }
}
