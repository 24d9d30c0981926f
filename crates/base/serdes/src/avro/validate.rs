//! Checks that a payload is exactly one value of its schema, without building that value.

use super::input::Input;
use super::{Kind, TypeId, Types};
use crate::trouble::Trouble;
use crate::{Meter, Stop};

/// Each element of a linked list takes two levels: its record and a union.
const DEPTH_MAX: usize = 1000;

pub fn validate(types: &Types, payload: &[u8], meter: &Meter<'_>) -> Result<(), Trouble> {
    if types.is_raw_bytes() {
        return Ok(());
    }
    let mut walk = Walk {
        types,
        input: Input { payload },
        meter,
    };
    walk.value(types.root, 0)?;
    walk.input.finish()
}

struct Walk<'a> {
    types: &'a Types,
    input: Input<'a>,
    meter: &'a Meter<'a>,
}

impl<'a> Walk<'a> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Trouble> {
        self.meter.spend(1)?;
        if depth > DEPTH_MAX {
            return Err(self.meter.stop(Stop::Limit).into());
        }
        let (types, depth) = (self.types, depth + 1);
        match &types[id].kind {
            Kind::Null | Kind::Later(_) => Ok(()),
            Kind::Boolean => self.input.boolean().map(drop),
            Kind::Int => self.input.int().map(drop),
            Kind::Long => self.input.long().map(drop),
            Kind::Float => self.input.take(4).map(drop),
            Kind::Double => self.input.take(8).map(drop),
            Kind::Bytes => self.input.bytes().map(drop),
            Kind::Fixed(fixed) => self.input.take(fixed.size).map(drop),
            Kind::String => self.string().map(drop),
            Kind::Enum(symbols) => self.input.symbol(symbols).map(drop),
            Kind::Union(union) => self.input.branch(union).and_then(|branch| self.value(branch, depth)),
            Kind::Record(record) => record.fields.iter().try_for_each(|(name, field)| {
                self.value(field.type_id, depth)
                    .map_err(|trouble| trouble.in_field(name))
            }),
            Kind::Array(items) => {
                self.blocks(|walk, index| walk.value(*items, depth).map_err(|trouble| trouble.in_item(index)))
            }
            Kind::Map(values) => self.blocks(|walk, _| {
                let name = walk.string()?;
                walk.value(*values, depth).map_err(|trouble| trouble.in_field(name))
            }),
        }
    }

    fn string(&mut self) -> Result<&'a str, Trouble> {
        std::str::from_utf8(self.input.bytes()?).map_err(|_| Trouble::new("the string is not valid UTF-8"))
    }

    fn blocks(&mut self, check: impl Fn(&mut Self, u64) -> Result<(), Trouble>) -> Result<(), Trouble> {
        let mut index = 0;
        loop {
            let count = self.input.long()?;
            if count == 0 {
                return Ok(());
            }
            // Readers that skip the field rely on this size.
            let declared = (count < 0).then(|| self.input.long()).transpose()?;
            let before = self.input.payload.len();
            for _ in 0..count.unsigned_abs() {
                check(self, index)?;
                index += 1;
            }
            let size = before - self.input.payload.len();
            if let Some(declared) = declared.filter(|declared| usize::try_from(*declared) != Ok(size)) {
                return Err(Trouble::new(format!(
                    "a block declares {declared} bytes and has {size}"
                )));
            }
        }
    }
}
