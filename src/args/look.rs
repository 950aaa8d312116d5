//! Arguments of `look`.

use super::durations::duration;
use clap::Args;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  rarog look mqtt://localhost                         all topics, until Ctrl-C
  rarog look mqtt://localhost 'tele/#' --for 10s
  rarog look mqtts://user:password@broker 'zigbee2mqtt/+' --program > first.vpl
  rarog look kafka://localhost orders                 starts 100 records before the end
  rarog look nats://localhost 'orders.>'             jetstream://… reads a stream instead
  rarog look readings.csv
  rarog look http://localhost:8080/events --count 1   a request that a device posts to this machine

While running, it shows the latest record of each topic. On exit it writes VPL to standard output. Other clients of the
broker are not affected: it uses its own session, which ends when the command exits.";

/// Arguments of `look`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LookArgs {
    /// Broker or file: a URL such as mqtt://localhost, a path, or `-` for standard input
    #[arg(value_name = "SOURCE")]
    pub source: String,
    /// Topic filters, with the broker's wildcards [default: all topics]
    #[arg(value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Stop after this time; by default run until Ctrl-C or the end of the file
    #[arg(long = "for", value_name = "D", value_parser = duration)]
    pub duration: Option<Duration>,
    /// Stop after N records
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Write a complete program, including an output stream
    #[arg(long)]
    pub program: bool,
    /// Exit with code 3 if a broker cannot be reached within this time
    #[arg(long, value_name = "D", value_parser = duration, default_value = "10s")]
    pub connect_timeout: Duration,
}
