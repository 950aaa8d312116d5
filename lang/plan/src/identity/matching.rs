//! Matches stored states to the operators of a program, and says what differs.

use super::needs::FieldNeed;
use super::{Definition, HeldField, OperatorIdentity, StateIdentity};
use crate::describe::duration;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Tells an operator how its state differs from the one that it would have written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateEdit {
    /// For each value, its index among the stored ones. `None` if they are unchanged.
    pub values: Option<Vec<Option<u32>>>,
    /// The fields that are not found as they are.
    pub fields: Vec<MovedField>,
    /// The earlier [durations](crate::plan::Op::durations). `None` if they are unchanged.
    pub durations: Option<Vec<Option<i64>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedField {
    /// The input of the operator. The slots of a sequence follow its inputs.
    pub part: u32,
    pub name: Arc<str>,
    /// `None` if the stored field of this name has another definition.
    pub stored: Option<Arc<str>>,
    /// Whether it is a float that was stored as an int.
    pub was_int: bool,
}

impl StateEdit {
    /// Returns the name under which the records of a part have stored a field, unless they have another one by that name.
    pub fn stored_name<'e>(&'e self, part: usize, name: &'e str) -> Option<&'e str> {
        match self.fields.iter().find(|field| field.part as usize == part && *field.name == *name) {
            Some(field) => field.stored.as_deref(),
            None => Some(name),
        }
    }

    /// Returns the earlier duration after which state expired, if any duration has changed.
    pub fn earlier_expiry(&self) -> Option<i64> {
        *self.durations.as_ref()?.first()?
    }

    /// Returns whether the stored entries must be converted. Otherwise only conditions have changed.
    pub fn changes_entries(&self) -> bool {
        *self != StateEdit::default()
    }
}

/// How an operator continues with the state of an earlier one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inheritance {
    /// The index of the earlier operator.
    pub from: usize,
    /// `None` if the operator is unchanged.
    pub edit: Option<StateEdit>,
    /// How the state differs from what the new operator would have collected.
    pub notes: Vec<String>,
    /// The durations that have changed.
    pub durations: Vec<String>,
    /// The parts of the state that are lost.
    pub dropped: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct StateMatch {
    /// For each new operator.
    pub heirs: Vec<Option<Inheritance>>,
    /// By the index of an earlier operator, why its successor cannot use its state.
    pub reasons: BTreeMap<usize, String>,
}

/// What two operators of the same shape must also have in common, from the best match to the weakest.
#[derive(Clone, Copy)]
enum Likeness {
    Unchanged,
    Renamed,
    Edited,
    RenamedWithOtherDurations,
}

type MatchKey<'o> = (Definition, Option<&'o str>, Option<Definition>, Option<&'o [(String, Option<i64>)]>);

impl Likeness {
    fn key(self, operator: &OperatorIdentity) -> MatchKey<'_> {
        let StateIdentity { shape, definition, durations, .. } = &operator.state;
        match self {
            Likeness::Unchanged => (*shape, Some(&operator.stream), Some(*definition), Some(durations)),
            Likeness::Renamed => (*shape, None, Some(*definition), Some(durations)),
            Likeness::Edited => (*shape, Some(&operator.stream), None, None),
            Likeness::RenamedWithOtherDurations => (*shape, None, Some(*definition), None),
        }
    }
}

impl StateMatch {
    /// Operators that are equally alike are matched in the order of the program.
    pub fn new(old: &[OperatorIdentity], new: &[&OperatorIdentity]) -> StateMatch {
        let mut found = StateMatch { heirs: vec![None; new.len()], reasons: BTreeMap::new() };
        let mut is_taken = vec![false; old.len()];
        for likeness in [Likeness::Unchanged, Likeness::Renamed, Likeness::Edited, Likeness::RenamedWithOtherDurations]
        {
            let mut candidates: HashMap<MatchKey, Vec<usize>> = HashMap::new();
            for index in (0..old.len()).rev().filter(|index| !is_taken[*index]) {
                candidates.entry(likeness.key(&old[index])).or_default().push(index);
            }
            for (operator, heir) in new.iter().zip(&mut found.heirs).filter(|(_, heir)| heir.is_none()) {
                let mut key = likeness.key(operator);
                if candidates.get(&key).is_none_or(Vec::is_empty) {
                    key.0 = operator.former_shape.unwrap_or(key.0);
                }
                let Some(candidates) = candidates.get_mut(&key) else { continue };
                for place in (0..candidates.len()).rev() {
                    let from = candidates[place];
                    match operator.state.inherit(from, &old[from].state) {
                        Ok(inheritance) => {
                            *heir = Some(inheritance);
                            is_taken[candidates.remove(place)] = true;
                            break;
                        }
                        Err(reason) => _ = found.reasons.insert(from, reason),
                    }
                }
            }
        }
        found.reasons.retain(|index, _| !is_taken[*index]);
        found
    }
}

impl StateIdentity {
    /// Fails if nothing of the state is of use, with the reason.
    fn inherit(&self, from: usize, old: &StateIdentity) -> Result<Inheritance, String> {
        let mut heir = Inheritance { from, ..Inheritance::default() };
        let mut edit = StateEdit::default();
        if self.conditions != old.conditions {
            heir.notes.push("the kept values were collected under the old condition".into());
        }
        edit.values = self.inherit_values(old, &mut heir)?;
        for field in &self.fields {
            edit.fields.extend(field.inherit(&old.fields, &mut heir)?);
        }
        for ((name, now), (_, before)) in self.durations.iter().zip(&old.durations).filter(|(now, old)| now.1 != old.1)
        {
            let [before, now] = [before, now].map(|ns| ns.map_or_else(|| "none".into(), duration));
            heir.durations.push(format!("{name} changes from {before} to {now}, also for what is open"));
            edit.durations = Some(old.durations.iter().map(|(_, ns)| *ns).collect());
        }
        heir.edit = (edit.changes_entries() || self.definition != old.definition).then_some(edit);
        Ok(heir)
    }

    /// Returns [`StateEdit::values`].
    fn inherit_values(&self, old: &StateIdentity, heir: &mut Inheritance) -> Result<Option<Vec<Option<u32>>>, String> {
        // Two calls can have one definition, as those of a field and of its alias do.
        let mut places: Vec<Option<u32>> = Vec::new();
        for value in &self.values {
            let mut same = (0..).zip(&old.values).filter(|(_, old)| old.definition == value.definition);
            places.push(same.find(|(place, _)| !places.contains(&Some(*place))).map(|(place, _)| place));
        }
        let added = || self.values.iter().zip(&places).filter(|(_, place)| place.is_none()).map(|(value, _)| value);
        let mut redefined = Vec::new();
        for (_, value) in (0..).zip(&old.values).filter(|(place, _)| !places.contains(&Some(*place))) {
            if added().any(|new| new.text == value.text) {
                redefined.push(format!("{} has another definition", value.text));
            } else if self.values.iter().all(|new| new.definition != value.definition) {
                heir.dropped.push(value.text.clone());
            }
        }
        if !old.values.is_empty() && places.iter().all(Option::is_none) {
            redefined.extend(heir.dropped.iter().map(|value| format!("{value} is gone")));
            return Err(redefined.join(", "));
        }
        heir.dropped.extend(redefined);
        heir.notes.extend(added().map(|value| format!("{} is new and covers only later records", value.text)));
        for (value, place) in self.values.iter().zip(&places) {
            let retained = place.and_then(|place| old.values[place as usize].reach);
            if value.reach.zip(retained).is_some_and(|(wanted, retained)| wanted.exceeds(retained)) {
                heir.notes.push(format!("{} is incomplete at first: fewer records were retained", value.text));
            }
        }
        for (item, read) in &self.combined {
            if read.iter().any(|value| places[*value].is_some()) && read.iter().any(|value| places[*value].is_none()) {
                heir.notes.push(format!("{item} mixes kept and new values"));
            }
        }
        let is_same = places.iter().copied().eq((0..old.values.len() as u32).map(Some));
        Ok((!is_same).then_some(places))
    }
}

impl HeldField {
    fn inherit(&self, old: &[HeldField], heir: &mut Inheritance) -> Result<Option<MovedField>, String> {
        let stored = || old.iter().filter(|old| old.part == self.part);
        let moved = |stored| MovedField { part: self.part, name: self.name.clone(), stored, was_int: false };
        if let Some(same) =
            stored().filter(|old| old.definition == self.definition).min_by_key(|old| old.name != self.name)
        {
            return Ok((same.name != self.name).then(|| moved(Some(same.name.clone()))));
        }
        if let Some(int) = stored().find(|old| Some(old.definition) == self.as_int) {
            return Ok(Some(MovedField { was_int: true, ..moved(Some(int.name.clone())) }));
        }
        let is_redefined = stored().any(|old| old.name == self.name);
        let name = self.text();
        let loss = if is_redefined {
            format!("{name} of the records that it holds has another definition")
        } else {
            format!("{name} of the records that it holds, which was not stored")
        };
        match self.need {
            FieldNeed::Unused => {}
            FieldNeed::Output if !is_redefined => {
                heir.notes.push(format!("{name} was not stored, and is null in the kept records"));
            }
            FieldNeed::Output | FieldNeed::Condition => heir.dropped.push(loss),
            FieldNeed::State if is_redefined => return Err(format!("{name} has another definition")),
            FieldNeed::State => return Err(format!("a condition or key needs {name}, which was not stored")),
        }
        Ok(is_redefined.then(|| moved(None)))
    }
}
