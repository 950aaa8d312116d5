//! How the key and the value of an output become those of a record. Checkpoints store it with each pending output.

use crate::message::SendOptions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueForm {
    Verbatim,
    /// JSON, which is converted if the topic has a schema.
    Json,
    Tombstone,
}

/// `key_format:`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyForm {
    Text,
    Registry,
    Hex,
    Int32,
    Int64,
}

pub(super) const KEY_FORMS: [(&str, KeyForm); 5] = [
    ("text", KeyForm::Text),
    ("registry", KeyForm::Registry),
    ("hex", KeyForm::Hex),
    ("int32", KeyForm::Int32),
    ("int64", KeyForm::Int64),
];

/// The [`SendOptions`] of an output. The first byte has the two forms, and the second one the index of its `.to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordForm {
    pub value: ValueForm,
    pub key: KeyForm,
    pub target: u8,
}

impl RecordForm {
    pub fn of(options: SendOptions) -> RecordForm {
        let [forms, target] = options.to_bytes();
        let value = match forms & 0xF {
            0 => ValueForm::Verbatim,
            2 => ValueForm::Tombstone,
            _ => ValueForm::Json,
        };
        RecordForm {
            value,
            key: KEY_FORMS.get(usize::from(forms >> 4)).map_or(KeyForm::Text, |(_, form)| *form),
            target,
        }
    }

    pub fn options(self) -> SendOptions {
        SendOptions::from_bytes([(self.key as u8) << 4 | self.value as u8, self.target])
    }
}

impl KeyForm {
    /// Encodes the text of a key, unless it is sent as it is or needs the registry.
    pub fn encode(self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let text = String::from_utf8_lossy(key);
        let bytes = match self {
            KeyForm::Text | KeyForm::Registry => return Ok(None),
            KeyForm::Hex => data_encoding::HEXLOWER_PERMISSIVE.decode(key).ok(),
            KeyForm::Int32 => text.parse().ok().map(|int: i32| int.to_be_bytes().into()),
            KeyForm::Int64 => text.parse().ok().map(|int: i64| int.to_be_bytes().into()),
        };
        bytes
            .map(Some)
            .ok_or_else(|| format!("the key {text:.40} does not fit key_format: \"{}\"", KEY_FORMS[self as usize].0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_options_keep_their_meaning() {
        for (forms, value) in [(0, ValueForm::Verbatim), (1, ValueForm::Json), (0xFF, ValueForm::Json)] {
            assert_eq!(
                RecordForm::of(SendOptions::from_bytes([forms, 7])),
                RecordForm { value, key: KeyForm::Text, target: 7 }
            );
        }
        for value in [ValueForm::Verbatim, ValueForm::Json, ValueForm::Tombstone] {
            for form in KEY_FORMS.map(|(_, key)| RecordForm { value, key, target: 3 }) {
                assert_eq!(RecordForm::of(form.options()), form);
            }
        }
    }
}
