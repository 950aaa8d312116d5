//! Pagination with `?limit=…&offset=…`.

use crate::error::ApiError;
use crate::limits::{PAGE_DEFAULT, PAGE_ENTRIES};
use crate::types::Pagination;
use schemars::JsonSchema;
use serde::Deserialize;

/// Query parameters that select a page of a list.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct Page {
    /// Maximum number of entries; 50 by default.
    #[schemars(range(min = 1, max = PAGE_ENTRIES))]
    limit: Option<usize>,
    /// Number of entries to skip.
    offset: Option<usize>,
}

impl Page {
    /// Selects the page. `entry` is called only for the entries on it.
    pub fn of<T, E>(
        &self,
        all: impl ExactSizeIterator<Item = T>,
        entry: impl FnMut(T) -> E,
    ) -> Result<(Vec<E>, Pagination), ApiError> {
        let limit = self.limit.unwrap_or(PAGE_DEFAULT);
        let offset = self.offset.unwrap_or(0);
        if limit == 0 || limit > PAGE_ENTRIES {
            return Err(ApiError::bad_request(format!("limit is {limit}; it must be between 1 and {PAGE_ENTRIES}")));
        }
        let total = all.len();
        let entries: Vec<E> = all.skip(offset).take(limit).map(entry).collect();
        let has_more = offset.saturating_add(entries.len()) < total;
        Ok((entries, Pagination { total, limit, offset, has_more }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;
    use serde_json::{Value, json};

    fn page(limit: Option<usize>, offset: Option<usize>) -> Result<Value, ApiError> {
        let (numbers, pagination) = Page { limit, offset }.of(0..5, |number| number * 10)?;
        Ok(json!({"numbers": numbers, "total": pagination.total, "pagination": pagination}))
    }

    #[test]
    fn page_reports_total_and_has_more() {
        let all = page(None, None).expect("no limit is right");
        let pagination = json!({"total": 5, "limit": 50, "offset": 0, "has_more": false});
        assert_eq!(all, json!({"numbers": [0, 10, 20, 30, 40], "total": 5, "pagination": pagination}));
        let part = page(Some(2), Some(1)).expect("the input is valid");
        assert_eq!(part["numbers"], json!([10, 20]));
        assert_eq!(part["pagination"], json!({"total": 5, "limit": 2, "offset": 1, "has_more": true}));
        let past_end = page(Some(2), Some(usize::MAX)).expect("the input is valid");
        assert_eq!((&past_end["numbers"], &past_end["pagination"]["has_more"]), (&json!([]), &json!(false)));
    }

    #[test]
    fn pages_are_bounded() {
        for limit in [0, 1001] {
            assert_fails(page(Some(limit), None), "it must be between 1 and 1000");
        }
    }
}
