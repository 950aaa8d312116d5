//! Evaluates the key of an operator's rows.

use super::OperatorContext;
use crate::batch::Rows;
use crate::column::{Column, from_values};
use crate::kernel::Kernel;
use crate::state::key::{KeyColumns, hash_at, without_nulls};
use rarog_columns::key_hash::combined;
use rarog_plan::plan::{Expr, Key, Layout};

/// Evaluates the key of each row.
pub struct KeyEvaluator {
    kernels: Vec<Kernel>,
    /// The layout of the records, if each is its own key.
    whole: Option<Box<Layout>>,
}

impl KeyEvaluator {
    /// Compiles the key's expressions.
    pub fn new(keys: &[Key], context: &OperatorContext) -> KeyEvaluator {
        KeyEvaluator::of_port(keys.iter().map(|key| &key.value), 0, context)
    }

    /// Compiles a key's expressions over the records of one input.
    pub fn of_port<'e>(
        values: impl IntoIterator<Item = &'e Expr>,
        port: usize,
        context: &OperatorContext,
    ) -> KeyEvaluator {
        let layout = context.input_layout(port);
        let kernel = |value| context.kernel(value, layout);
        KeyEvaluator { kernels: values.into_iter().map(kernel).collect(), whole: None }
    }

    /// Compiles the values that `distinct` compares. Without any, the key is the whole record.
    pub fn of_distinct(by: &[Expr], context: &OperatorContext) -> KeyEvaluator {
        let whole = by.is_empty().then(|| Box::new(context.input_layout(0).clone()));
        KeyEvaluator { whole, ..KeyEvaluator::of_port(by, 0, context) }
    }

    pub fn kernels(&mut self) -> &mut [Kernel] {
        &mut self.kernels
    }

    /// Keys of all rows.
    pub fn of(&mut self, rows: &Rows) -> KeyColumns {
        if let Some(layout) = &self.whole {
            let records = (0..rows.len()).map(|row| without_nulls(rows.record(layout, row)));
            return KeyColumns::new(vec![from_values(records.collect())], rows.len());
        }
        KeyColumns::new(self.kernels.iter_mut().map(|kernel| kernel.eval(rows)).collect(), rows.len())
    }

    /// Evaluates the keys of the `picked` rows. The hashes of other rows are unspecified.
    pub fn of_rows(&mut self, rows: &Rows, picked: &[u32]) -> KeyColumns {
        let columns: Vec<Column> = self.kernels.iter_mut().map(|kernel| kernel.eval(rows)).collect();
        if picked.len() == rows.len() {
            return KeyColumns::new(columns, rows.len());
        }
        let mut hashes = vec![0; rows.len()];
        for column in &columns {
            for &row in picked {
                let hash = &mut hashes[row as usize];
                *hash = combined(*hash, hash_at(column, row as usize));
            }
        }
        KeyColumns { columns, hashes }
    }
}
