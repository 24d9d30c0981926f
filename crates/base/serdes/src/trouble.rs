//! What is wrong with a payload, or with the JSON for one, and where.

use crate::json::quoted;
use crate::{PayloadError, Stop};

#[derive(Debug)]
pub struct Trouble {
    place: String,
    what: String,
}

impl Trouble {
    pub fn new(what: impl Into<String>) -> Trouble {
        Trouble {
            place: String::new(),
            what: what.into(),
        }
    }

    /// This happened inside a field, or the value of a key.
    pub fn in_field(mut self, name: &str) -> Trouble {
        let plain = name.len() < 100 && name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
        self.place.insert_str(
            0,
            &if plain {
                format!(".{name}")
            } else {
                format!(".{}", quoted(name))
            },
        );
        self
    }

    pub fn in_item(mut self, index: u64) -> Trouble {
        self.place.insert_str(0, &format!("[{index}]"));
        self
    }
}

impl From<Stop> for Trouble {
    fn from(_: Stop) -> Trouble {
        Trouble::new("the payload has too many values, or is nested too deeply, to be validated")
    }
}

impl From<Stop> for PayloadError {
    fn from(stop: Stop) -> PayloadError {
        Trouble::from(stop).into()
    }
}

impl From<PayloadError> for Trouble {
    fn from(error: PayloadError) -> Trouble {
        Trouble::new(error.message)
    }
}

impl From<Trouble> for PayloadError {
    fn from(trouble: Trouble) -> PayloadError {
        match trouble.place.trim_start_matches('.') {
            "" => PayloadError::new(trouble.what),
            place => PayloadError::new(format!("{place}: {}", trouble.what)),
        }
    }
}
