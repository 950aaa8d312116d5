//! w8: a login, a password change and a transfer over 5000 by one user within five minutes, with no logout in between.

use super::Anchor;
use super::events::Auth;
use super::keys::Keyed;
use super::out::Out;

const WITHIN_MS: i64 = 300_000;

/// Partial matches by user.
#[derive(Default)]
pub struct Takeovers(Keyed<PartialMatches>);

#[derive(Default)]
struct PartialMatches {
    /// Timestamp and sequence number of each login.
    logins: Vec<(i64, i64)>,
    /// Like `logins`, plus the sequence number of the following password change.
    changes: Vec<(i64, i64, i64)>,
}

impl Anchor for Takeovers {
    type Event<'a> = Auth<'a>;

    fn process(&mut self, event: Auth, out: &mut Out) -> Result<(), String> {
        if event.event == "Transfer" && event.amount <= Some(5000.0) {
            return Ok(());
        }
        let (_, partial) = self.0.entry(event.user_id)?;
        let open = |at: i64| at + WITHIN_MS >= event.ts;
        match event.event {
            "Login" => {
                partial.logins.retain(|(at, _)| open(*at));
                partial.logins.push((event.ts, event.seq));
            }
            "PwChange" => {
                partial.changes.retain(|(at, _, _)| open(*at));
                let logins = partial.logins.drain(..).filter(|(at, _)| open(*at));
                partial.changes.extend(logins.map(|(at, login)| (at, login, event.seq)));
            }
            "Transfer" => {
                for (_, login, change) in partial.changes.drain(..).filter(|(at, _, _)| open(*at)) {
                    out.row(format_args!("{login},{change},{}", event.seq));
                }
            }
            "Logout" => {
                partial.logins.clear();
                partial.changes.clear();
            }
            _ => {}
        }
        Ok(())
    }
}
