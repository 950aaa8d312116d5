//! Displays the live report: in place on a terminal, and otherwise as lines on stderr.

use super::report::DemoReport;
use crate::terminal::{Document, Style, TerminalScreen};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub enum DemoScreen {
    Terminal {
        style: Style,
        screen: TerminalScreen,
    },
    /// Line-based output, with the counts reported so far.
    Lines {
        faults: usize,
        outputs: u64,
        at: Instant,
    },
}

impl DemoScreen {
    /// Uses the terminal display if stdout is a terminal and is not needed for JSON.
    pub fn new(is_for_json: bool) -> DemoScreen {
        if io::stdout().is_terminal() && !is_for_json {
            DemoScreen::Terminal { style: Style::of_stdout(), screen: TerminalScreen::default() }
        } else {
            DemoScreen::Lines { faults: 0, outputs: 0, at: Instant::now() }
        }
    }

    /// Returns whether the last frame stays on screen, so that no final report is needed.
    pub fn is_terminal(&self) -> bool {
        matches!(self, DemoScreen::Terminal { .. })
    }

    /// Displays the current report.
    pub fn draw(&mut self, report: &DemoReport) {
        match self {
            // Keep running if stdout is closed: the exit code still reports losses.
            DemoScreen::Terminal { style, screen } => _ = screen.draw(&report.text(*style)),
            DemoScreen::Lines { faults, outputs, at } => {
                for fault in report.faults.iter().skip(*faults) {
                    say_line!("{}", fault.describe());
                }
                *faults = report.faults.len();
                let passed = at.elapsed();
                if passed >= REPORT_INTERVAL {
                    let rate = report.outputs.saturating_sub(*outputs) as f64 / passed.as_secs_f64();
                    say_line!("{rate:.0} outputs/s");
                    (*outputs, *at) = (report.outputs, Instant::now());
                }
            }
        }
    }
}
