//! Follows when the certificates in a file expire. Open connections outlive them, so nothing else would tell.

use crate::tls::certificates;
use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, SliceReader, Tag, Tagged};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// How often the file is read again.
const READ_INTERVAL: Duration = Duration::from_secs(10);

pub struct CertificateExpiry {
    path: PathBuf,
    /// Selects the deciding one of two times.
    select: fn(Duration, Duration) -> Duration,
    /// When the file was read, and its expiry as Unix time.
    last: Mutex<Option<(Instant, Option<Duration>)>>,
}

impl CertificateExpiry {
    /// A chain needs all its certificates.
    pub fn of_chain(path: &Path) -> CertificateExpiry {
        CertificateExpiry { path: path.into(), select: Ord::min, last: Mutex::default() }
    }

    /// A bundle may keep authorities that were replaced.
    pub fn of_authorities(path: &Path) -> CertificateExpiry {
        CertificateExpiry { select: Ord::max, ..CertificateExpiry::of_chain(path) }
    }

    /// Negative after the expiry. `None` if the file cannot be read, which connections report.
    pub fn seconds_left(&self) -> Option<i64> {
        let mut last = self.last.lock();
        last.take_if(|(read, _)| read.elapsed() >= READ_INTERVAL);
        let (_, expiry) = last.get_or_insert_with(|| {
            let all = certificates(&self.path).unwrap_or_default();
            (Instant::now(), all.iter().filter_map(|certificate| not_after(certificate).ok()).reduce(self.select))
        });
        let now = SystemTime::UNIX_EPOCH.elapsed().ok()?;
        Some(expiry.as_ref()?.as_secs().cast_signed() - now.as_secs().cast_signed())
    }
}

/// Reads `tbsCertificate.validity.notAfter` (RFC 5280, section 4.1).
fn not_after(certificate: &[u8]) -> der::Result<Duration> {
    let signed = AnyRef::decode(&mut SliceReader::new(AnyRef::from_der(certificate)?.value())?)?;
    let mut fields = SliceReader::new(signed.value())?;
    // The version, if there is one, the serial number, the algorithm and the issuer come first.
    let has_version = AnyRef::decode(&mut fields)?.tag().is_context_specific();
    for _ in 0..2 + usize::from(has_version) {
        AnyRef::decode(&mut fields)?;
    }
    let mut validity = SliceReader::new(AnyRef::decode(&mut fields)?.value())?;
    AnyRef::decode(&mut validity)?;
    let time = AnyRef::decode(&mut validity)?;
    Ok(match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    })
}
