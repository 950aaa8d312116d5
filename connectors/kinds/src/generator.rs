//! The parameters and guarantees of the `generator` connector kind.

use crate::declaration::{KindDeclaration, Parameter, SettingType};
use crate::shared::LINE_SINK_GUARANTEES;

pub static GENERATOR: KindDeclaration = KindDeclaration {
    name: "generator",
    summary: "Generates sensor readings from a seed, for experiments and load tests.",
    parameters: &[
        Parameter {
            name: "rate",
            takes: SettingType::Number,
            default: "0: as fast as they are consumed",
            description: "Readings per second.",
        },
        Parameter {
            name: "count",
            takes: SettingType::Integer { min: 1, max: i64::MAX },
            default: "unlimited",
            description: "Total number of readings.",
        },
        Parameter {
            name: "keys",
            takes: SettingType::Integer { min: 1, max: i64::MAX },
            default: "100",
            description: "Number of sensors.",
        },
        Parameter {
            name: "seed",
            takes: SettingType::Integer { min: 0, max: i64::MAX },
            default: "0",
            description: "Random seed. The same seed produces the same readings.",
        },
        Parameter {
            name: "interval",
            takes: SettingType::Duration,
            default: "1ms",
            description: "Event time between two readings. If `rate` is not set, this also sets the pace.",
        },
    ],
    sink: LINE_SINK_GUARANTEES,
    ..KindDeclaration::EMPTY
};
