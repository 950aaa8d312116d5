//! The workloads, each with its data set, the columns to compare and its CPU budget.

#[derive(Debug)]
pub struct Workload {
    /// The program is in `programs/NAME.vpl`.
    pub name: &'static str,
    /// The data set's name in `rarog generate`.
    pub set: &'static str,
    /// The largest acceptable ratio of CPU per event to the anchor's.
    pub max_ratio: Option<f64>,
    /// The result columns by event type prefix. `c*k` means that column c is multiplied by k and rounded before
    /// comparison.
    pub rows: &'static [(&'static str, &'static [&'static str])],
}

const MEANS: &[&str] = &["sensor", "start", "n", "total*100"];
const TAKEOVERS: &[&str] = &["a", "b", "c"];

pub const WORKLOADS: &[Workload] = &[
    workload("w1", "sensors", Some(2.7), &[("", &["seq"])]),
    workload("w2", "sensors", Some(2.0), &[("", &["seq", "sensor", "temp_f*1000"])]),
    workload("w3", "sensors", Some(3.4), &[("", MEANS)]),
    workload("w4", "sensors", Some(4.9), &[("", MEANS)]),
    workload("w5", "ticks", Some(3.3), &[("", &["symbol", "at", "v", "pv*100"])]),
    workload("w6", "clicks", Some(3.6), &[("", &["user", "a", "b", "n", "m"])]),
    workload("w7", "auth", Some(8.6), &[("", &["user", "a", "b"])]),
    workload("w8", "auth", Some(20.0), &[("", TAKEOVERS)]),
    workload("w8p", "auth", Some(20.0), &[("", TAKEOVERS)]),
    workload("w8n", "auth", Some(24.0), &[("", TAKEOVERS)]),
    workload("w9", "ticks", Some(4.7), &[("", &["symbol", "a", "b", "n"])]),
    workload("w10", "orders", Some(6.3), &[("", &["id", "a", "b"])]),
    workload("w11", "sensors", Some(2.5), &[("", &["start", "d"])]),
    workload("w11k", "sensors", None, &[("", &["start", "rank", "sensor", "cents"])]),
    workload(
        "w12",
        "sensors",
        Some(13.0),
        &[("F", &["event_type", "seq"]), ("W", &["event_type", "start", "n", "total*100"])],
    ),
];

const fn workload(
    name: &'static str,
    set: &'static str,
    max_ratio: Option<f64>,
    rows: &'static [(&'static str, &'static [&'static str])],
) -> Workload {
    Workload { name, set, max_ratio, rows }
}

/// Looks up a workload by name.
pub fn named(name: &str) -> Result<&'static Workload, String> {
    WORKLOADS.iter().find(|workload| workload.name == name).ok_or_else(|| {
        let names: Vec<&str> = WORKLOADS.iter().map(|workload| workload.name).collect();
        format!("there is no workload {name}; there are {}", names.join(" "))
    })
}
