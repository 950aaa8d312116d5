//! Interns keys as dense indexes, so that state can be stored in a vector.

use hashbrown::HashMap;

/// Strings of up to this many bytes are compared and hashed as one integer.
const SHORT_BYTES: usize = 8;

/// Packs a short string into an integer. The data sets' keys contain no NUL, so zero padding cannot cause collisions.
pub fn pack(text: &str) -> Result<u64, String> {
    if text.len() > SHORT_BYTES {
        return Err(format!("the key {text} is longer than {SHORT_BYTES} bytes, which the sets do not have"));
    }
    let mut bytes = [0; SHORT_BYTES];
    bytes[..text.len()].copy_from_slice(text.as_bytes());
    Ok(u64::from_le_bytes(bytes))
}

/// Assigns indexes to keys in order of first occurrence, and holds a state for each.
pub struct Keyed<S> {
    numbers: HashMap<u64, u32, foldhash::fast::RandomState>,
    /// The key and state for each index.
    pub all: Vec<(Box<str>, S)>,
}

impl<S> Default for Keyed<S> {
    fn default() -> Keyed<S> {
        Keyed { numbers: HashMap::default(), all: Vec::new() }
    }
}

impl<S: Default> Keyed<S> {
    /// Returns a key's index, inserting the key if it is new.
    pub fn number(&mut self, key: &str) -> Result<usize, String> {
        let packed = pack(key)?;
        if let Some(number) = self.numbers.get(&packed) {
            return Ok(*number as usize);
        }
        let number = self.all.len();
        self.numbers.insert(packed, number as u32);
        self.all.push((key.into(), S::default()));
        Ok(number)
    }

    /// Returns the interned key and its state.
    pub fn entry(&mut self, key: &str) -> Result<(&str, &mut S), String> {
        let number = self.number(key)?;
        let (name, state) = &mut self.all[number];
        Ok((name, state))
    }
}
