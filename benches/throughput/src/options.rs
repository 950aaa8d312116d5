//! The benchmark's command line.

use crate::report::default_binary;
use crate::workloads::{self, Workload};
use std::path::PathBuf;
use std::slice::Iter;
use std::str::FromStr;

pub const USAGE: &str = "\
rarog-bench [WORKLOAD…] [OPTION…]            Compare `rarog run` with hand-written baselines
rarog-bench anchor WORKLOAD FILE [--count]   Run one baseline and print its row count and checksum
rarog-bench ratios [GROUP…] [--rarog FILE]   Compare the cost of related programs
rarog-bench soak [OPERATOR…] [--rarog FILE]  Check that memory is freed when a million keys expire

--small N     Events in the small input [default: 1000000]
--large N     Events in the large input [default: 4000000]
--checked N   Events for the correctness check, which uses 1 and 2 workers [default: 400000]
--repeats N   Runs of each program at each size [default: 3]
--workers N   Worker counts to measure, such as 1,2 [default: 1]
--encode      Also measure JSON lines to /dev/null, as nanoseconds per row
--rarog FILE  The binary to measure [default: the one built with this benchmark]";

pub struct Options {
    pub workloads: Vec<&'static Workload>,
    pub small: u64,
    pub large: u64,
    pub checked: u64,
    pub repeats: u16,
    pub workers: Vec<u16>,
    pub encode: bool,
    pub rarog: Option<PathBuf>,
}

impl Options {
    pub fn parse(words: &[&str]) -> Result<Options, String> {
        let mut options = Options {
            workloads: Vec::new(),
            small: 1_000_000,
            large: 4_000_000,
            checked: 400_000,
            repeats: 3,
            workers: vec![1],
            encode: false,
            rarog: None,
        };
        let mut words = words.iter();
        while let Some(&word) = words.next() {
            let mut value = || value_of(word, &mut words);
            match word {
                "--small" => options.small = positive(value()?)?,
                "--large" => options.large = positive(value()?)?,
                "--checked" => options.checked = positive(value()?)?,
                "--repeats" => options.repeats = positive(value()?)?,
                "--workers" => options.workers = value()?.split(',').map(positive).collect::<Result<_, _>>()?,
                "--encode" => options.encode = true,
                "--rarog" => options.rarog = Some(value()?.into()),
                _ => options.workloads.push(workloads::named(operand(word)?)?),
            }
        }
        Ok(options)
    }
}

/// Parses the arguments of `ratios` and `soak`.
pub fn binary_and_names(words: &[&str]) -> Result<(PathBuf, Vec<String>), String> {
    let mut binary = default_binary();
    let mut names = Vec::new();
    let mut words = words.iter();
    while let Some(&word) = words.next() {
        match word {
            "--rarog" => binary = value_of(word, &mut words)?.into(),
            _ => names.push(operand(word)?.into()),
        }
    }
    Ok((binary, names))
}

fn value_of<'w>(option: &str, words: &mut Iter<&'w str>) -> Result<&'w str, String> {
    words.next().copied().ok_or_else(|| format!("{option} needs a value"))
}

fn operand(word: &str) -> Result<&str, String> {
    if word.starts_with('-') { Err(format!("unknown option {word}; see --help")) } else { Ok(word) }
}

fn positive<T: FromStr + Default + PartialOrd>(text: &str) -> Result<T, String> {
    text.parse().ok().filter(|number| *number > T::default()).ok_or_else(|| format!("{text} is not a valid count"))
}
