//! Counts, sums and extremes over a set of trends. There can be more trends than a float can count.

use crate::batch::Rows;
use crate::state::heap_size::heap_size;
use rarog_plan::eval::order::compare;
use rarog_plan::plan::TrendFn;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const UNIT_BITS: i32 = 400;
const UNIT: f64 = f64::from_bits((1023 + UNIT_BITS as u64) << 52);

/// `mantissa` times [`UNIT`] to the power of `exponent`. The mantissa is at most `UNIT`, and at least 1 unless the exponent is 0.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct WideFloat {
    mantissa: f64,
    exponent: i32,
}

impl WideFloat {
    #[inline]
    fn new(mut mantissa: f64, mut exponent: i32) -> WideFloat {
        while mantissa.abs() > UNIT && mantissa.is_finite() {
            (mantissa, exponent) = (mantissa / UNIT, exponent.saturating_add(1));
        }
        while exponent > 0 && mantissa.abs() < 1.0 {
            (mantissa, exponent) = if mantissa == 0.0 { (0.0, 0) } else { (mantissa * UNIT, exponent - 1) };
        }
        WideFloat { mantissa, exponent }
    }

    #[inline]
    fn add(&mut self, other: WideFloat) {
        if self.exponent == other.exponent {
            return *self = WideFloat::new(self.mantissa + other.mantissa, self.exponent);
        }
        let exponent = self.exponent.max(other.exponent);
        *self = WideFloat::new(self.scaled(exponent) + other.scaled(exponent), exponent);
    }

    /// Divides by a power of [`UNIT`].
    #[inline]
    fn scaled(self, exponent: i32) -> f64 {
        let steps = self.exponent.abs_diff(exponent);
        let factor = if self.exponent > exponent { UNIT } else { 1.0 / UNIT };
        (0..steps.min(6)).fold(self.mantissa, |value, _| value * factor)
    }

    fn times(self, factor: f64) -> WideFloat {
        let factor = WideFloat::new(factor, 0);
        WideFloat::new(self.mantissa * factor.mantissa, self.exponent.saturating_add(factor.exponent))
    }

    /// Divides, saturating at the largest float.
    fn over(self, divisor: WideFloat) -> Value {
        let quotient = WideFloat { mantissa: self.mantissa / divisor.mantissa, ..self }.scaled(divisor.exponent);
        if quotient.is_nan() { Value::Null } else { Value::Float(quotient.clamp(f64::MIN, f64::MAX)) }
    }
}

const ONE: WideFloat = WideFloat { mantissa: 1.0, exponent: 0 };

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct WideCount {
    /// Saturates at `u64::MAX`; results beyond `i64::MAX` use `wide`.
    exact: u64,
    wide: WideFloat,
}

impl WideCount {
    #[inline]
    fn add(&mut self, other: WideCount) {
        self.exact = self.exact.saturating_add(other.exact);
        self.wide.add(other.wide);
    }

    fn value(self) -> Value {
        i64::try_from(self.exact).map_or_else(|_| self.wide.over(ONE), Value::Int)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct MeasureTally {
    values: WideCount,
    sum: WideFloat,
    /// The minimum and maximum, if an item needs them.
    extremes: Option<[Value; 2]>,
}

impl MeasureTally {
    #[inline]
    fn add(&mut self, values: WideCount, sum: WideFloat, extremes: Option<[&Value; 2]>) {
        self.values.add(values);
        self.sum.add(sum);
        if let Some(extremes) = extremes {
            self.widen(extremes);
        }
    }

    fn widen(&mut self, [low, high]: [&Value; 2]) {
        let [min, max] = self.extremes.get_or_insert_with(|| [low.clone(), high.clone()]);
        if compare(low, min).is_lt() {
            *min = low.clone();
        }
        if compare(high, max).is_gt() {
            *max = high.clone();
        }
    }
}

/// The representative event of a step in the result.
#[derive(Debug, Serialize, Deserialize)]
pub struct StepEvent {
    /// The smallest is kept.
    pub order: i64,
    pub time: i64,
    /// The columns of the slot.
    pub values: Vec<Value>,
    pub whole: Value,
}

impl StepEvent {
    pub fn values(columns: &[Option<u32>], rows: &Rows, row: usize) -> Vec<Value> {
        columns
            .iter()
            .map(|column| column.map_or(Value::Null, |column| rows.columns[column as usize].get(row)))
            .collect()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    trends: WideCount,
    /// These two grow as needed.
    measures: Vec<MeasureTally>,
    events: Vec<Option<Arc<StepEvent>>>,
}

heap_size!(MeasureTally { extremes });
heap_size!(StepEvent { values, whole });
heap_size!(Tally { measures, events });

#[inline]
fn at<T: Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    while list.len() <= index {
        list.push(T::default());
    }
    &mut list[index]
}

impl Tally {
    /// One trend without events.
    pub fn one() -> Tally {
        Tally { trends: WideCount { exact: 1, wide: ONE }, ..Tally::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.trends.exact == 0
    }

    /// Keeps the allocations.
    pub fn clear(&mut self) {
        self.trends = WideCount::default();
        self.measures.clear();
        self.events.clear();
    }

    #[inline]
    pub fn merge(&mut self, other: &Tally) {
        self.trends.add(other.trends);
        for (index, of) in other.measures.iter().enumerate().filter(|(_, of)| of.values.exact > 0) {
            at(&mut self.measures, index).add(of.values, of.sum, of.extremes.as_ref().map(<[Value; 2]>::each_ref));
        }
        for (slot, event) in other.events.iter().enumerate() {
            if let Some(event) = event {
                self.add_event(slot, event);
            }
        }
    }

    /// Adds a value to each trend, if it is a number.
    #[inline]
    pub fn add_value(&mut self, measure: usize, value: &Value, has_extremes: bool) {
        let number = match *value {
            Value::Int(int) => int as f64,
            Value::Float(float) => float,
            _ => return,
        };
        at(&mut self.measures, measure).add(
            self.trends,
            self.trends.wide.times(number),
            has_extremes.then_some([value; 2]),
        );
    }

    #[inline]
    pub fn add_event(&mut self, slot: usize, event: &Arc<StepEvent>) {
        let known = at(&mut self.events, slot);
        if known.as_ref().is_none_or(|known| event.order < known.order) {
            *known = Some(event.clone());
        }
    }

    pub fn event(&self, slot: u32) -> Option<&StepEvent> {
        self.events.get(slot as usize)?.as_deref()
    }

    pub fn result(&self, function: TrendFn, measure: u32, start: i64, end: i64) -> Value {
        let of = self.measures.get(measure as usize).cloned().unwrap_or_default();
        let WideFloat { mantissa, exponent } = self.trends.wide;
        match function {
            TrendFn::Count => self.trends.value(),
            TrendFn::Log2 => Value::Float(mantissa.max(1.0).log2() + f64::from(exponent) * f64::from(UNIT_BITS)),
            TrendFn::Events => of.values.value(),
            TrendFn::Sum => of.sum.over(ONE),
            TrendFn::PerTrend | TrendFn::Mean if of.values.exact == 0 => Value::Null,
            TrendFn::PerTrend => of.sum.over(self.trends.wide),
            TrendFn::Mean => of.sum.over(of.values.wide),
            TrendFn::Min => of.extremes.map_or(Value::Null, |[min, _]| min),
            TrendFn::Max => of.extremes.map_or(Value::Null, |[_, max]| max),
            TrendFn::WindowStart => Value::Time(start),
            TrendFn::WindowEnd => Value::Time(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_and_logs_survive_float_overflow() {
        let mut tally = Tally::one();
        for _ in 0..5000 {
            tally.merge(&tally.clone());
        }
        for (index, value) in [Value::Float(1e-300), Value::Float(-f64::MAX), Value::Int(0)].iter().enumerate() {
            tally.add_value(index, value, false);
        }
        let calls = [
            (TrendFn::Count, 0),
            (TrendFn::Log2, 0),
            (TrendFn::Mean, 0),
            (TrendFn::PerTrend, 1),
            (TrendFn::Sum, 1),
            (TrendFn::Sum, 2),
        ];
        assert_eq!(
            calls.map(|(function, measure)| tally.result(function, measure, 0, 0)),
            [f64::MAX, 5000.0, 1e-300, f64::MIN, f64::MIN, 0.0].map(Value::Float)
        );
    }
}
