//! The filter and sort order of `top`, initialized from its options and changed by key presses.

use crate::args::SortOrder;

#[derive(Clone, Debug)]
pub struct View {
    pub order: SortOrder,
    /// A substring filter on pipeline names.
    pub only: String,
    has_keys: bool,
    /// Whether key presses currently edit the filter.
    is_typing: bool,
}

/// The key bindings for sorting.
const ORDERS: [(char, SortOrder, &str); 5] = [
    ('e', SortOrder::Events, "events"),
    ('c', SortOrder::Cpu, "CPU"),
    ('s', SortOrder::State, "state"),
    ('b', SortOrder::Lag, "behind"),
    ('d', SortOrder::Dead, "dead letters"),
];

impl View {
    pub fn new(order: SortOrder, only: String, has_keys: bool) -> View {
        View { order, only, has_keys, is_typing: false }
    }

    /// Handles a key press. Returns `false` if the key is unbound.
    pub fn press(&mut self, key: char) -> bool {
        if self.is_typing {
            self.write(key);
            return true;
        }
        if key == '/' {
            self.only.clear();
            self.is_typing = true;
            return true;
        }
        let order = ORDERS.iter().find(|(of, ..)| *of == key);
        self.order = order.map_or(self.order, |(_, order, _)| *order);
        order.is_some()
    }

    fn write(&mut self, key: char) {
        match key {
            '\n' | '\r' => self.is_typing = false,
            '\x1b' => (self.is_typing, self.only) = (false, String::new()),
            '\x7f' | '\x08' => _ = self.only.pop(),
            letter if letter.is_control() => {}
            letter => self.only.push(letter),
        }
    }

    /// Returns the help line with the key bindings and current settings, or an empty string without a keyboard.
    pub fn line(&self) -> String {
        if !self.has_keys {
            return String::new();
        }
        if self.is_typing {
            return format!("only names with: {}_   Enter keeps it, Esc shows all\n", self.only);
        }
        let key = |(key, order, name): &(char, SortOrder, &str)| {
            if *order == self.order { format!("[{key} {name}]") } else { format!("{key} {name}") }
        };
        let only = if self.only.is_empty() { "filter".into() } else { format!("only {}", self.only) };
        format!("sort: {}   / {only}   q quit\n", ORDERS.iter().map(key).collect::<Vec<_>>().join("  "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_and_filter() {
        let mut view = View::new(SortOrder::Events, String::new(), true);
        assert!(view.line().starts_with("sort: [e events]  c CPU"));
        assert!(view.press('c') && view.order == SortOrder::Cpu);
        assert!(!view.press('q'));
        assert!("/qx\x7f".chars().all(|key| view.press(key)));
        assert_eq!((&*view.only, view.line().starts_with("only names with: q_")), ("q", true));
        assert!(view.press('\n') && view.line().contains("/ only q ") && !view.press('q'));
        assert!("/\x1b".chars().all(|key| view.press(key)) && view.only.is_empty());
    }
}
