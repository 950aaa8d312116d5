//! Checks the store against a model: after any sequence of writes, clears and reopens, the newest dead letters are
//! present and the evicted ones are counted.

use super::*;
use rarog_testkit::{Random, Scratch};

const LIMIT_BYTES: u64 = 32 * 1024;
const REASONS: [&str; 3] = ["late", "bad_json", "bad_field"];

fn counted(sums: &[ReasonCount]) -> u64 {
    sums.iter().map(|sum| sum.count).sum()
}

/// Fetches all pages of a selection.
fn pages(letters: &DeadLetterFolder, selection: &Selection, limit: usize) -> Vec<Letter> {
    let mut all = Vec::new();
    let mut after = Some(0);
    loop {
        let page = Selection { after, limit: Some(limit), ..selection.clone() };
        let found = letters.find(&page).expect("it can be read");
        assert!(found.entries.len() <= limit);
        after = found.entries.last().map(|letter| letter.id);
        all.extend(found.entries);
        if !found.has_more {
            return all;
        }
    }
}

#[test]
fn keeps_newest_and_counts_evicted() {
    let scratch = Scratch::new("letters");
    let folder = scratch.join("letters");
    for seed in 0..4 {
        let mut random = Random(seed);
        let id = Uuid::from_u128(7);
        let folder = folder.join(seed.to_string());
        let mut letters = DeadLetterFolders::new(folder.clone(), LIMIT_BYTES).of(id);
        // The sequence number and reason of each uncleared dead letter, including evicted ones.
        let mut model = Vec::<(u64, &str)>::new();
        let mut number = 0;
        for round in 0..40 {
            match random.below(12) {
                0 => letters = DeadLetterFolders::new(folder.clone(), LIMIT_BYTES).of(id),
                1 => {
                    let reason = REASONS[random.below(3)];
                    let selection = Selection { reason: Some(reason.into()), ..Selection::default() };
                    let kept = letters.find(&Selection::default()).expect("it can be read").total as usize;
                    let first = model.len() - kept;
                    let cleared = letters.clear(&selection).expect("it can be cleared");
                    let before = model.len();
                    let mut index = 0..;
                    model.retain(|it| index.next().expect("it has no end") < first || it.1 != reason);
                    assert_eq!(cleared as usize, before - model.len());
                }
                _ => {
                    for _ in 0..random.below(60) {
                        let reason = REASONS[random.below(3)];
                        let raw = format!("{number} {}", "x".repeat(random.below(400)));
                        letters.add(Letter { reason: reason.into(), raw, ..Letter::default() });
                        model.push((number, reason));
                        number += 1;
                    }
                }
            }
            letters.flush().expect("it can be written");
            let found = letters.find(&Selection::default()).expect("it can be read");
            assert_eq!(found.total + counted(&found.dropped), model.len() as u64, "seed {seed}");
            assert_eq!(counted(&found.reasons), found.total);
            let number_of = |letter: &Letter| letter.raw.split(' ').next().and_then(|it| it.parse::<u64>().ok());
            let kept: Vec<u64> = found.entries.iter().filter_map(number_of).collect();
            let newest: Vec<u64> = model[model.len() - kept.len()..].iter().map(|it| it.0).collect();
            assert_eq!((found.total as usize, &kept), (kept.len(), &newest), "seed {seed}");
            let size = |path: &PathBuf| fs::metadata(path).map_or(0, |metadata| metadata.len());
            let total: u64 = letters.segments().expect("it can be read").iter().map(size).sum();
            assert!(total <= LIMIT_BYTES, "{total} bytes");
            let late = Selection { reason: Some("late".into()), ..Selection::default() };
            let all: Vec<Letter> = found.entries.into_iter().filter(|letter| letter.reason == "late").collect();
            if round % 8 == 0 {
                assert_eq!(pages(&letters, &late, 7), all);
            }
        }
        assert!(number > 300, "{number} letters do not fill it");
        letters.clear(&Selection::default()).expect("it can be cleared");
        assert_eq!(letters.find(&Selection::default()).expect("it can be read"), DeadLetterPage::default());
    }
}

#[test]
fn damaged_lines_are_skipped() {
    let scratch = Scratch::new("letters-cut");
    let folder = scratch.join("letters-cut");
    let id = Uuid::from_u128(7);
    let add = |raw: &str| {
        let letters = DeadLetterFolders::new(folder.clone(), LIMIT_BYTES).of(id);
        letters.add(Letter { reason: "late".into(), raw: raw.into(), ..Letter::default() });
        letters.flush().expect("it can be written");
        letters
    };
    let segment = add("one").segments().expect("it can be read").remove(0);
    let text = fs::read(&segment).expect("it is there");
    let line = String::from_utf8(text.clone()).expect("it is JSON");
    let damaged = line.replace("\"raw\"", "\"row\"") + &line.replace("\"id\":", "\"id\":9999");
    fs::write(&segment, [&text[..], damaged.as_bytes(), &text[..text.len() / 2]].concat()).expect("it can be written");
    let found = add("two").find(&Selection::default()).expect("it can be read");
    assert_eq!(found.entries.iter().map(|letter| &*letter.raw).collect::<Vec<_>>(), ["one", "two"]);
}

#[test]
fn undeliverable_outputs_are_known_after_a_restart_until_they_are_cleared() {
    let scratch = Scratch::new("letters");
    let open = || DeadLetterFolders::new(scratch.join("letters"), LIMIT_BYTES);
    let id = Uuid::from_u128(7);
    let folders = open();
    let letters = folders.of(id);
    for (reason, expected) in [("late", vec![]), (UNDELIVERABLE, vec![id])] {
        letters.add(Letter { reason: reason.into(), ..Letter::default() });
        letters.flush().unwrap();
        assert_eq!(folders.recent(LetterKind::Output), expected);
        assert_eq!(open().recent(LetterKind::Output), expected);
    }
    for (reason, expected) in [("late", vec![id]), (UNDELIVERABLE, vec![])] {
        letters.clear(&Selection { reason: Some(reason.into()), ..Selection::default() }).unwrap();
        assert_eq!(folders.recent(LetterKind::Output), expected);
    }
}
