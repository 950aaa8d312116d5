//! Where the report goes while it changes: on a terminal drawn in place, elsewhere as lines on standard error.

use super::report::DemoReport;
use crate::client::{self, Document, Style};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// Between two lines of rates.
const BEAT: Duration = Duration::from_secs(1);

pub enum DemoScreen {
    Terminal {
        style: Style,
        screen: client::TerminalScreen,
    },
    /// Anything else: what was told so far.
    Lines {
        faults: usize,
        outputs: u64,
        at: Instant,
    },
}

impl DemoScreen {
    /// What standard output takes, unless it is to hold JSON.
    pub fn new(is_for_json: bool) -> DemoScreen {
        if io::stdout().is_terminal() && !is_for_json {
            DemoScreen::Terminal { style: Style::of_stdout(), screen: client::TerminalScreen::default() }
        } else {
            DemoScreen::Lines { faults: 0, outputs: 0, at: Instant::now() }
        }
    }

    /// Does the last thing drawn stay, so that nothing has to be printed at the end?
    pub fn is_terminal(&self) -> bool {
        matches!(self, DemoScreen::Terminal { .. })
    }

    /// Shows how things are.
    pub fn draw(&mut self, report: &DemoReport) {
        match self {
            // Who has stopped reading still wants to know what was lost, by the exit code.
            DemoScreen::Terminal { style, screen } => _ = screen.draw(&report.text(*style)),
            DemoScreen::Lines { faults, outputs, at } => {
                for fault in report.faults.iter().skip(*faults) {
                    say_line!("{}", fault.told());
                }
                *faults = report.faults.len();
                let passed = at.elapsed();
                if passed >= BEAT {
                    let rate = report.outputs.saturating_sub(*outputs) as f64 / passed.as_secs_f64();
                    say_line!("{rate:.0} outputs/s");
                    (*outputs, *at) = (report.outputs, Instant::now());
                }
            }
        }
    }
}
