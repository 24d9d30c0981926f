//! A view of a JSON document that counts each access.
//!
//! The `jsonschema` crate has no step budget, but it reads documents through traits. Their methods cannot fail, so an exhausted
//! view unwinds to [`Limits::run`]. That skips the panic hook, and a validator keeps no state between payloads.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, JsonText, JsonTextNode, Node, NodeIdentity, Object};
use klamm_serdes::{Meter, Stop};
use serde_json::Value;

use crate::Effort;

/// Matching one pattern cannot be interrupted, and its time grows with the string.
const BRIEF_STRING_BYTES_MAX: usize = 16 << 10;
/// An explanation keeps an error for each alternative that failed.
const ERRORS_MAX: usize = 100;
/// The validator may remember a result whenever it identifies a value at a `$ref`, so these limits bound its memory.
const IDENTITIES_MAX: usize = 2_000_000;
const BRIEF_IDENTITIES_MAX: usize = 100_000;

pub struct Limits<'a> {
    meter: &'a Meter<'a>,
    effort: Effort,
    has_patterns: bool,
    errors: Cell<usize>,
    identities: Cell<usize>,
}

impl<'a> Limits<'a> {
    pub fn new(meter: &'a Meter<'a>, effort: Effort, has_patterns: bool) -> Limits<'a> {
        Limits {
            meter,
            effort,
            has_patterns,
            errors: Cell::new(0),
            identities: Cell::new(0),
        }
    }

    pub fn run<T>(&'a self, inner: JsonTextNode<'a>, work: impl FnOnce(Part<'a>) -> T) -> Result<T, Stop> {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            work(View {
                inner,
                limits: Some(self),
            })
        }));
        outcome.map_err(|_| self.meter.stop(self.meter.stopped().unwrap_or(Stop::Limit)))
    }

    fn stop(&self, reason: Stop) {
        resume_unwind(Box::new(self.meter.stop(reason)));
    }

    fn spend(&self, steps: usize) {
        self.meter.spend(steps).unwrap_or_else(|reason| self.stop(reason));
    }

    fn spend_on(&self, text: &str) {
        self.spend(1 + text.len() / 16);
        if self.has_patterns {
            if self.effort != Effort::Full && text.len() > BRIEF_STRING_BYTES_MAX {
                self.stop(Stop::Interrupted);
            }
            self.meter.poll().unwrap_or_else(|reason| self.stop(reason));
        }
    }
}

pub struct Metered;

/// A value, an object or an array.
#[derive(Clone)]
pub struct View<'a, T> {
    inner: T,
    /// `None` for a string that the validator has made itself.
    limits: Option<&'a Limits<'a>>,
}

type Part<'a> = View<'a, JsonTextNode<'a>>;
type TextObject<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Object;
type TextArray<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Array;

impl<'a, T> View<'a, T> {
    fn read(&self, steps: usize) -> &T {
        self.limits.inspect(|limits| limits.spend(steps));
        &self.inner
    }

    fn wrap<U>(&self, inner: U) -> View<'a, U> {
        View {
            inner,
            limits: self.limits,
        }
    }
}

impl Json for Metered {
    type Node<'a> = Part<'a>;
    type PreparedKey = String;
    type StringBuffer = <JsonText as Json>::StringBuffer;

    const KEYS_PER_LOOKUP: usize = JsonText::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = JsonText::MEMBERS_PER_PROPERTY;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(buffer: &mut Self::StringBuffer, string: &str, work: impl FnOnce(Part<'_>) -> T) -> T {
        JsonText::with_string_node(buffer, string, |inner| work(View { inner, limits: None }))
    }
}

impl<'a> Node<'a, Metered> for Part<'a> {
    type Object = View<'a, TextObject<'a>>;
    type Array = View<'a, TextArray<'a>>;
    type Number = <JsonTextNode<'a> as Node<'a, JsonText>>::Number;

    fn as_object(&self) -> Option<Self::Object> {
        Some(self.wrap(self.read(1).as_object()?))
    }

    fn as_array(&self) -> Option<Self::Array> {
        Some(self.wrap(self.read(1).as_array()?))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.read(1).as_string()?;
        self.limits.inspect(|limits| limits.spend_on(&text));
        Some(text)
    }

    fn as_number(&self) -> Option<Self::Number> {
        self.read(1).as_number()
    }

    fn as_boolean(&self) -> Option<bool> {
        self.read(1).as_boolean()
    }

    fn is_null(&self) -> bool {
        self.read(1).is_null()
    }

    fn json_type(&self) -> JsonType {
        self.read(1).json_type()
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.read(1).equals_value(expected)
    }

    /// Only errors ask for a copy of the value, and explanations do not quote it.
    fn to_value(&self) -> Cow<'a, Value> {
        if let Some(limits) = self.limits
            && limits.errors.replace(limits.errors.get() + 1) >= ERRORS_MAX
        {
            limits.stop(Stop::Limit);
        }
        Cow::Owned(Value::Null)
    }

    fn identity(&self) -> Option<NodeIdentity> {
        if let Some(limits) = self.limits {
            match limits.identities.replace(limits.identities.get() + 1) {
                IDENTITIES_MAX.. => limits.stop(Stop::Limit),
                BRIEF_IDENTITIES_MAX.. if limits.effort != Effort::Full => limits.stop(Stop::Interrupted),
                _ => {}
            }
        }
        self.read(1).identity()
    }
}

impl<'a> Object<'a, Metered> for View<'a, TextObject<'a>> {
    type Node = Part<'a>;
    type MemberName = Cow<'a, str>;
    type MembersIter = Box<dyn Iterator<Item = (Cow<'a, str>, Part<'a>)> + 'a>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn get(&self, key: &String) -> Option<Part<'a>> {
        Some(self.wrap(self.read(1 + self.inner.len() / 8).get(key)?))
    }

    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut <JsonText as Json>::StringBuffer,
        mut visit: impl FnMut(Part<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let limits = self.limits;
        self.read(self.inner.len())
            .try_for_each_name_node(buffer, |inner| visit(View { inner, limits }))
    }

    fn members(&self) -> Self::MembersIter {
        let limits = self.limits;
        Box::new(self.inner.members().map(move |(name, inner)| {
            limits.inspect(|limits| limits.spend_on(&name));
            (name, View { inner, limits })
        }))
    }
}

impl<'a> Array<'a, Metered> for View<'a, TextArray<'a>> {
    type Node = Part<'a>;
    type ElementsIter = Box<dyn Iterator<Item = Part<'a>> + 'a>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        let limits = self.limits;
        Box::new(
            self.read(self.inner.len() / 8)
                .elements()
                .map(move |inner| View { inner, limits }),
        )
    }

    fn is_unique(&self) -> bool {
        self.read(16 * self.inner.len()).is_unique()
    }
}
