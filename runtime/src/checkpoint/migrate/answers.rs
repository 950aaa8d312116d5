//! The `.enrich` responses in recordings of 0.2.0, which wrote the key 1.0 with its fraction.

use std::collections::HashMap;
use std::sync::Arc;

/// Makes the responses for such keys those for the integers too, unless these have their own.
pub(crate) fn add_integer_keys<A: Clone>(answers: &mut HashMap<Arc<str>, A>) {
    let of_integer = |(key, answer): (&Arc<str>, &A)| Some((key.strip_suffix(".0")?.into(), answer.clone()));
    for (key, answer) in answers.iter().filter_map(of_integer).collect::<Vec<_>>() {
        answers.entry(key).or_insert(answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_get_the_responses_that_they_lack() {
        let mut answers =
            HashMap::from([("1.0".into(), 'a'), ("2.0".into(), 'b'), ("2".into(), 'c'), ("3.5".into(), 'd')]);
        add_integer_keys(&mut answers);
        assert_eq!(
            ["1", "1.0", "2", "3"].map(|key| answers.get(key).copied()),
            [Some('a'), Some('a'), Some('c'), None]
        );
    }
}
