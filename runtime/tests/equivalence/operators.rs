//! Checks that the generator covers the language's operators. A new operator is a compile error until it is listed
//! here.

use crate::case::Case;
use crate::case::features::keyed_features;
use crate::check::{plan, program};
use rarog_lang::plan::{Changes, Lookup, LookupWait, Op, SequenceSummary, Window};
use std::collections::BTreeSet;

macro_rules! operators {
    (generated: [$($generated:pat),+] stateless: $stateless:pat) => {
        const GENERATED: &[&str] = &[$(stringify!($generated)),+];

        fn pattern_of(op: &Op) -> Option<&'static str> {
            let summary = if let Op::Sequence(sequence) = op { sequence.summary.as_ref() } else { None };
            match (op, summary) {
                $($generated => Some(stringify!($generated)),)+
                ($stateless, _) => None,
            }
        }
    };
}

operators! {
    generated: [
        (Op::Timer { .. }, _),
        (Op::Merge(_), _),
        (Op::Window { window: Window::Time { .. }, .. }, _),
        (Op::Window { window: Window::Calendar(_), .. }, _),
        (Op::Window { window: Window::Session { .. }, .. }, _),
        (Op::Window { window: Window::LimitedSession { .. }, .. }, _),
        (Op::Window { window: Window::Count { .. }, .. }, _),
        (Op::Window { window: Window::WhileSame { .. }, .. }, _),
        (Op::AggregateReleased { .. }, _),
        (Op::ReleasedFilter(_), _),
        (Op::AggregateRunning { .. }, _),
        (Op::Distinct { within: None, .. }, _),
        (Op::Distinct { within: Some(_), .. }, _),
        (Op::Limit(_), _),
        (Op::KeyedLimit { .. }, _),
        (Op::Join(_), _),
        (Op::Sequence(_), None),
        (Op::Sequence(_), Some(SequenceSummary::Trends(_))),
        (Op::Sequence(_), Some(SequenceSummary::Forecast(_))),
        (Op::Late { .. }, _),
        (Op::Table(_), _),
        (Op::View(_), _),
        (Op::Lookup(Lookup { wait: LookupWait::Watermark, .. }), _),
        (Op::Lookup(_), _),
        (Op::Changes(Changes { every: None, .. }), _),
        (Op::Changes(Changes { every: Some(_), .. }), _),
        (Op::Remember(_), _),
        (Op::Alarm(_), _),
        (Op::Reorder { .. }, _)
    ]
    stateless:
        Op::Input(_) | Op::Filter(_) | Op::Project { .. } | Op::Retype(_) | Op::Process { .. } | Op::Print(_)
        | Op::Log { .. } | Op::Alert { .. } | Op::Send { .. } | Op::Emit | Op::Enrich(_) | Op::Score(_)
        | Op::Clocks(_)
}

#[test]
fn equivalence_covers_every_stateful_operator() {
    let mut missing: BTreeSet<&str> = GENERATED.iter().copied().collect();
    for case in (0..crate::DEFAULT_CASES).map(Case::generate).filter(|case| case.exception().is_none()) {
        for node in &plan(&case).nodes {
            match pattern_of(&node.op) {
                Some(pattern) => _ = missing.remove(pattern),
                None => assert!(!node.op.remembers_records(), "{:?} is not stateless", node.op),
            }
        }
    }
    assert!(missing.is_empty(), "no case compares these operators; add them to case/features.rs: {missing:#?}");
}

#[test]
fn equivalence_covers_every_keyed_feature_with_key_clocks() {
    let mut missing = keyed_features();
    for case in (0..crate::DEFAULT_CASES).map(Case::generate_fleet).filter(|case| case.exception().is_none()) {
        let program = program(&case);
        let loses_clocks = plan(&case).nodes.iter().any(|node| matches!(node.op, Op::Clocks(_)));
        assert!(!loses_clocks, "a feature does not pass on its key; mark it as MixesKeys:\n{program}");
        missing.retain(|feature| case.stages.iter().all(|stage| stage.feature != *feature));
    }
    assert!(missing.is_empty(), "no fleet compares these features: {missing:#?}");
}
