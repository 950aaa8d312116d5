//! `extract` and `captures`, whose results are spans of the searched strings.

use rarog_columns::column::{Column, JsonColumn, StrColumn};
use rarog_columns::span::NULL_SPAN;
use rarog_plan::eval::builtin::groups::{GroupFinder, Groups};
use rarog_plan::eval::builtin::patterns::group_index;
use rarog_plan::plan::{Builtin, Expr};
use rarog_plan::value::Value;
use std::cell::RefCell;
use std::sync::{Arc, Weak};

/// With more text in all groups of a batch, a map could exceed the limits of a value.
const MAX_CAPTURED_BYTES: usize = 128 << 20;

#[derive(Debug)]
pub struct GroupSearch {
    pattern: Arc<str>,
    finder: GroupFinder,
    /// The result is a map of all groups without one.
    group: Option<usize>,
}

/// The spans of each group in each row.
type GroupSpans = Vec<Vec<(u32, u32)>>;

/// The last search of this thread. The items of a record often take several groups of the same match.
struct LastSearch {
    pattern: Arc<str>,
    spans: Weak<Vec<(u32, u32)>>,
    text: *const u8,
    extra: *const u8,
    groups: Arc<GroupSpans>,
}

thread_local! {
    static LAST: RefCell<Option<LastSearch>> = const { RefCell::new(None) };
}

impl GroupSearch {
    /// Returns `None` unless all arguments but the text are valid constants.
    pub fn of(function: Builtin, args: &[Expr]) -> Option<GroupSearch> {
        let (pattern, group) = match (function, args) {
            (Builtin::Extract | Builtin::Captures, [_, Expr::Const(Value::Str(pattern))]) => (pattern, None),
            (Builtin::Extract, [_, Expr::Const(Value::Str(pattern)), Expr::Const(group)]) => (pattern, Some(group)),
            _ => return None,
        };
        let finder = GroupFinder::new(pattern)?;
        let group = if function == Builtin::Extract { Some(group_index(finder.regex(), group)?) } else { None };
        Some(GroupSearch { pattern: pattern.clone(), finder, group })
    }

    /// Returns `None` if the rows must be searched one by one.
    pub fn apply(&self, texts: &StrColumn) -> Option<Column> {
        let count = self.finder.regex().captures_len();
        if texts.text_bytes().saturating_mul(count) > MAX_CAPTURED_BYTES {
            return None;
        }
        let groups = self.groups(texts);
        if let Some(group) = self.group {
            return Some(texts.with_spans(groups[group].clone()));
        }
        let name = |index: usize, name: Option<&str>| name.map_or_else(|| index.to_string().into(), Arc::from);
        let names = self.finder.regex().capture_names().enumerate().skip(1);
        let members = names.map(|(index, own)| (name(index, own), texts.with_spans(groups[index].clone()))).collect();
        let sizes = groups[0].iter().map(|(start, length)| (*start != NULL_SPAN).then_some(length + 8 * count as u32));
        Some(Column::Json(Arc::new(JsonColumn::of_maps(sizes, members))))
    }

    fn groups(&self, texts: &StrColumn) -> Arc<GroupSpans> {
        let spans = Arc::downgrade(&texts.spans);
        let text = texts.text.as_ptr();
        let extra = texts.extra.as_ptr();
        LAST.with_borrow_mut(|last| {
            let is_same = |last: &LastSearch| {
                last.spans.ptr_eq(&spans) && (last.text, last.extra) == (text, extra) && last.pattern == self.pattern
            };
            let search = last.take().filter(is_same).unwrap_or_else(|| {
                let groups = Arc::new(self.search(texts));
                LastSearch { pattern: self.pattern.clone(), spans: spans.clone(), text, extra, groups }
            });
            last.insert(search).groups.clone()
        })
    }

    fn search(&self, texts: &StrColumn) -> GroupSpans {
        let rows = texts.spans.len();
        let mut spans = vec![vec![(NULL_SPAN, 0); rows]; self.finder.regex().captures_len()];
        let mut groups = Groups::default();
        for row in 0..rows {
            if texts.get(row).is_some_and(|text| self.finder.find(text, &mut groups)) {
                for (index, spans) in spans.iter_mut().enumerate() {
                    if let Some(range) = groups.get(index) {
                        spans[row] = (texts.spans[row].0 + range.start as u32, range.len() as u32);
                    }
                }
            }
        }
        spans
    }
}
