//! Identifies the state of an operator by what it holds, so that it survives edits of the program.
//!
//! ```text
//!  .select(w: kw * 1000) .where(w > 0) .partition_by(meter) .window(1h) .aggregate(total: sum(w))
//!
//!  shape    a window of 1h over Reading, by Reading.meter          must be equal
//!  values   sum(Reading.kw * 1000)                                 each is matched by itself
//!  notes    the condition, the durations                           may differ
//! ```
//! A [definition](Definition) is a hash of an expression over the fields of the input, so it depends neither on the names
//! in between nor on the rest of the program.
//!
//! Invariant: operators with equal shapes have the same format of state, apart from their values and fields. Only `frozen`
//! and the literals of this module are hashed, so no name in the code and no message affects an identity.

mod definitions;
mod frozen;
mod held;
mod matching;
pub mod migrate;
mod needs;
mod process;
mod remembered;

pub use frozen::table_definition;
pub use matching::{Inheritance, MovedField, StateEdit, StateMatch};

use crate::hash::hash128;
use crate::plan::{Expr, NodeId, Plan, Reach, Trailing};
use definitions::Definitions;
use frozen::IdPart;
use needs::FieldNeed;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A 128-bit hash that names a program, or an operator within a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StableId(pub u64, pub u64);

impl std::fmt::Display for StableId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}

impl StableId {
    fn of_text(text: &str) -> StableId {
        let (high, low) = hash128(text.as_bytes());
        StableId(high, low)
    }

    fn of(parts: &[&dyn IdPart]) -> StableId {
        StableId::of_text(&frozen::encoded(&parts))
    }
}

pub use crate::hash::Definition;

/// Hashes a name and its parts.
macro_rules! define {
    ($($part:expr),+ $(,)?) => {
        $crate::identity::Definition($crate::identity::StableId::of(&[$(&$part),+]).0)
    };
}
use define;

/// What a checkpoint says about the state of an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StateIdentity {
    /// Its kind, event types, keys and window size.
    #[serde(rename = "shape")]
    shape: Definition,
    /// Also its conditions, values and sources. It finds the state after a stream is renamed.
    #[serde(rename = "definition")]
    definition: Definition,
    /// Its own conditions, and those that its records have passed.
    #[serde(rename = "conditions")]
    conditions: Definition,
    /// In ns, with their names. Equal shapes have the same number of them.
    #[serde(rename = "durations", default, skip_serializing_if = "Vec::is_empty")]
    durations: Vec<(String, Option<i64>)>,
    /// In the order in which they are stored.
    #[serde(rename = "values", default, skip_serializing_if = "Vec::is_empty")]
    values: Vec<HeldValue>,
    #[serde(rename = "fields", default, skip_serializing_if = "Vec::is_empty")]
    fields: Vec<HeldField>,
    /// The items that read several values, with their indices.
    #[serde(rename = "combined", default, skip_serializing_if = "Vec::is_empty")]
    combined: Vec<(String, BTreeSet<usize>)>,
}

/// An accumulator, the argument of a `prev`, or the series of trailing aggregates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct HeldValue {
    #[serde(rename = "definition")]
    definition: Definition,
    /// For the user.
    #[serde(rename = "text")]
    text: String,
    /// How far back a series is retained.
    #[serde(rename = "reach", default, skip_serializing_if = "Option::is_none")]
    reach: Option<Reach>,
}

/// A field of the records that an operator holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct HeldField {
    /// The input of the operator. The slots of a sequence follow its inputs.
    #[serde(rename = "part")]
    part: u32,
    /// The alias of that part, if the operator has several.
    #[serde(rename = "of", default, skip_serializing_if = "Option::is_none")]
    alias: Option<Arc<str>>,
    #[serde(rename = "name")]
    name: Arc<str>,
    #[serde(rename = "definition")]
    definition: Definition,
    /// For a float in the rows of a table, the definition of the int from which it can be converted.
    #[serde(rename = "as_int", default, skip_serializing_if = "Option::is_none")]
    as_int: Option<Definition>,
    #[serde(rename = "need")]
    need: FieldNeed,
}

impl HeldField {
    /// The name of a record that is held as a map.
    const WHOLE: &str = "*";

    fn text(&self) -> String {
        self.alias.as_ref().map_or_else(|| self.name.to_string(), |alias| format!("{alias}.{}", self.name))
    }
}

/// An operator with state.
#[derive(Clone, Debug, PartialEq)]
pub struct OperatorIdentity {
    /// No other operator of the program has it.
    pub id: StableId,
    pub stream: Arc<str>,
    pub state: StateIdentity,
    /// Another shape whose state it can continue with.
    former_shape: Option<Definition>,
}

/// The rules by which a program was compiled, and by which its state is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdentityRules {
    Current,
    /// See [`migrate`].
    Earlier,
}

pub struct ProgramIdentity {
    /// Changes with whatever a program computes or holds, but not with its formatting or the order of its streams.
    pub id: StableId,
    pub operators: BTreeMap<NodeId, OperatorIdentity>,
}

impl ProgramIdentity {
    pub fn of(plan: &Plan) -> ProgramIdentity {
        ProgramIdentity::by(plan, IdentityRules::Current)
    }

    fn by(plan: &Plan, rules: IdentityRules) -> ProgramIdentity {
        let definitions = Definitions::of(plan, rules);
        let needs = needs::of_columns(plan);
        let mut operators = BTreeMap::new();
        let mut counts: HashMap<(Definition, u32), u32> = HashMap::new();
        let mut nodes = Vec::with_capacity(plan.nodes.len());
        for (number, node) in (0..).zip(&plan.nodes) {
            let results = definitions.of_results(number);
            if !node.op.has_state() {
                nodes.push(results);
                continue;
            }
            let stream = plan.streams[node.stream as usize].name.clone();
            let state = held::identity(&definitions, number, &needs);
            let count = counts.entry((state.shape, node.stream)).or_default();
            let id = StableId::of(&[&"operator", &state.shape, &stream, &*count]);
            *count += 1;
            let durations = Vec::from_iter(state.durations.iter().map(|(_, ns)| *ns));
            let fields = Vec::from_iter(state.fields.iter().map(|field| (field.part, &field.name, field.definition)));
            nodes.push(define!(results, id, state.definition, durations, fields));
            operators.insert(
                number,
                OperatorIdentity { id, stream, state, former_shape: held::former_shape(&definitions, number) },
            );
        }
        nodes.sort_unstable();
        ProgramIdentity { id: StableId::of(&[&"program", &nodes]), operators }
    }
}

/// Returns the definition of what each node produces.
pub fn result_definitions(plan: &Plan) -> Vec<Definition> {
    let definitions = Definitions::of(plan, IdentityRules::Current);
    (0..plan.nodes.len() as NodeId).map(|node| definitions.of_results(node)).collect()
}

pub(crate) fn column_definitions(plan: &Plan, node: NodeId) -> Vec<Definition> {
    Definitions::of(plan, IdentityRules::Current).records(node).columns.clone()
}

/// Defines what trailing aggregates retain. Their arguments are among these columns.
pub(crate) fn range_definition(ranges: &[Trailing], columns: &[Definition]) -> Definition {
    let range = |of: &Trailing| {
        let argument = of.call.argument.iter().flat_map(Expr::columns).map(|column| columns[column as usize]);
        define!(Vec::from_iter(argument), Reach::of([of]).duration, of.carries)
    };
    define!("ranges", Vec::from_iter(ranges.iter().map(range)))
}
