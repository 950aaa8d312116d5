//! The results of the checks behind `status`.

use crate::types::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a problem or warning is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    Leader,
    Coordinator,
    Replication,
    Workers,
    Disk,
    Pipeline,
    Requests,
    Version,
    Keys,
    InputGap,
    LostOutputs,
    Duplicates,
    DroppedRuns,
    LateRecords,
    LateRows,
    DeadLetters,
    UnreadInput,
    Impaired,
    History,
    ClockJump,
    LaggingKey,
    Undeliverable,
    Copies,
    RefusedProgram,
    SplitKeys,
    Zones,
    WallClock,
    OutputLag,
    Certificates,
    #[default]
    #[serde(other)]
    Other,
}

/// What is said of a certificate that expires within two weeks.
pub struct CertificateNotice {
    pub text: String,
    pub is_expired: bool,
}

impl CertificateNotice {
    pub fn of(seconds_left: i64) -> Option<CertificateNotice> {
        const DAY_S: i64 = 86_400;
        let text = match seconds_left / DAY_S {
            _ if seconds_left < 0 => "has expired".into(),
            0 => "expires within a day".into(),
            days @ ..14 => format!("expires within {} days", days + 1),
            _ => return None,
        };
        Some(CertificateNotice { text, is_expired: seconds_left < 0 })
    }
}

/// The results of checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Findings {
    /// Problems that the status does not show.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// What has recently gone wrong, or cannot be checked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
}

impl Findings {
    pub fn add(&mut self, other: Findings) {
        self.problems.extend(other.problems);
        self.warnings.extend(other.warnings);
    }

    /// Checks the time until the first of a server's certificates expires.
    pub fn of_certificate(server: &str, seconds_left: Option<i64>) -> Findings {
        let Some(notice) = seconds_left.and_then(CertificateNotice::of) else { return Findings::default() };
        let found = vec![Problem::of_certificate(server, &notice.text)];
        if notice.is_expired {
            Findings { problems: found, ..Findings::default() }
        } else {
            Findings { warnings: found, ..Findings::default() }
        }
    }
}

/// Something that has recently gone wrong in a pipeline that keeps running.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReportedWarning {
    /// Whether `rarog status` fails because of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_problem: bool,
    pub check: Check,
    pub detail: String,
}
