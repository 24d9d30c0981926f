//! A payload as JSON. Unions are written as people expect to read them: only the value, unless it could belong to
//! another branch; then as Avro does it, `{"name of the branch": value}`.

use std::fmt::Write;

use super::input::Input;
use super::logical::{Logical, show_decimal};
use super::{DEPTH_MAX, Kind, Type, TypeId, Types};
use crate::PayloadError;
use crate::json::write_string;
use crate::prefix::uuid_text;
use crate::trouble::Trouble;

/// A few bytes may stand for arrays of any length, if their items need none.
const JSON_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// Below that limit, the JSON is bounded by the payload's size: a fixed allowance, plus room for field names.
const JSON_BYTES_BASE: usize = 64 << 10;
const JSON_BYTES_PER_PAYLOAD_BYTE: usize = 1 << 10;

pub fn read(types: &Types, payload: &[u8]) -> Result<String, PayloadError> {
    let allowance = payload.len().saturating_mul(JSON_BYTES_PER_PAYLOAD_BYTE);
    let mut reader = Reader {
        types,
        input: Input { payload },
        out: String::with_capacity(payload.len() * 2),
        out_bytes_max: allowance.saturating_add(JSON_BYTES_BASE),
        depth: 0,
    };
    reader.value(types.root)?;
    reader.input.finish()?;
    Ok(reader.out)
}

struct Reader<'a> {
    types: &'a Types,
    input: Input<'a>,
    out: String,
    out_bytes_max: usize,
    depth: usize,
}

impl Reader<'_> {
    fn value(&mut self, id: TypeId) -> Result<(), Trouble> {
        if self.depth > DEPTH_MAX {
            return Err(Trouble::new(format!(
                "the values are nested more than {DEPTH_MAX} deep"
            )));
        }
        if self.out.len() > JSON_BYTES_MAX {
            return Err(Trouble::new(format!(
                "as JSON, the payload has more than {} MiB",
                JSON_BYTES_MAX >> 20
            )));
        }
        if self.out.len() > self.out_bytes_max {
            return Err(Trouble::new(format!(
                "the JSON exceeds {} KiB, the limit for a payload of this size",
                self.out_bytes_max >> 10
            )));
        }
        self.depth += 1;
        let types = self.types;
        let found = &types[id];
        match &found.kind {
            Kind::Array(items) => self.items(*items)?,
            Kind::Map(values) => self.entries(*values)?,
            Kind::Record(record) => {
                self.out.push('{');
                for (index, (name, field)) in record.fields.iter().enumerate() {
                    self.name(index, name);
                    self.value(field.type_id).map_err(|trouble| trouble.in_field(name))?;
                }
                self.out.push('}');
            }
            Kind::Union(union) => {
                let branch = self.input.branch(union)?;
                if union.plain || matches!(types[branch].kind, Kind::Null) {
                    self.value(branch)?;
                } else {
                    self.out.push('{');
                    self.name(0, &types[branch].kind.branch_name());
                    self.value(branch)?;
                    self.out.push('}');
                }
            }
            _ => self.simple(found)?,
        }
        self.depth -= 1;
        Ok(())
    }

    /// A value without others inside.
    fn simple(&mut self, found: &Type) -> Result<(), Trouble> {
        match &found.kind {
            Kind::Boolean => {
                let text = if self.input.boolean()? { "true" } else { "false" };
                self.out.push_str(text);
            }
            Kind::Int | Kind::Long => {
                let number = match found.kind {
                    Kind::Int => self.input.int()?,
                    _ => self.input.long()?,
                };
                self.number(number, found.logical);
            }
            Kind::Float => {
                let number = f32::from_le_bytes(self.input.array()?);
                self.fraction(f64::from(number), format_args!("{number:?}"));
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.input.array()?);
                self.fraction(number, format_args!("{number:?}"));
            }
            Kind::Bytes => {
                let bytes = self.input.bytes()?;
                self.binary(bytes, found.logical);
            }
            Kind::Fixed(fixed) => {
                let bytes = self.input.take(fixed.size)?;
                self.binary(bytes, found.logical);
            }
            Kind::String => {
                let text = String::from_utf8_lossy(self.input.bytes()?);
                write_string(&text, &mut self.out);
            }
            Kind::Enum(symbols) => write_string(self.input.symbol(symbols)?, &mut self.out),
            _ => self.out.push_str("null"),
        }
        Ok(())
    }

    fn items(&mut self, items: TypeId) -> Result<(), Trouble> {
        self.blocks(['[', ']'], |reader, index| {
            if index > 0 {
                reader.out.push(',');
            }
            reader.value(items).map_err(|trouble| trouble.in_item(index as u64))
        })
    }

    fn entries(&mut self, values: TypeId) -> Result<(), Trouble> {
        self.blocks(['{', '}'], |reader, index| {
            let name = String::from_utf8_lossy(reader.input.bytes()?);
            reader.name(index, &name);
            reader.value(values).map_err(|trouble| trouble.in_field(&name))
        })
    }

    /// Reads each value of an array or a map. They come in blocks, each after its count; a negative count is followed by
    /// the length of the block in bytes.
    fn blocks(
        &mut self,
        [open, close]: [char; 2],
        read: impl Fn(&mut Self, usize) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        let mut index = 0;
        self.out.push(open);
        loop {
            let count = self.input.long()?;
            if count == 0 {
                break;
            }
            if count < 0 {
                self.input.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                read(self, index)?;
                index += 1;
            }
        }
        self.out.push(close);
        Ok(())
    }

    fn name(&mut self, index: usize, name: &str) {
        if index > 0 {
            self.out.push(',');
        }
        write_string(name, &mut self.out);
        self.out.push(':');
    }

    fn number(&mut self, number: i64, logical: Option<Logical>) {
        match logical.and_then(|logical| logical.show_time(number)) {
            Some(text) => write_string(&text, &mut self.out),
            None => self.write(format_args!("{number}")),
        }
    }

    fn fraction(&mut self, number: f64, text: std::fmt::Arguments<'_>) {
        if number.is_finite() {
            return self.write(text);
        }
        let text = match number {
            f64::INFINITY => "\"Infinity\"",
            f64::NEG_INFINITY => "\"-Infinity\"",
            _ => "\"NaN\"",
        };
        self.out.push_str(text);
    }

    fn binary(&mut self, bytes: &[u8], logical: Option<Logical>) {
        let decimal = match logical {
            Some(Logical::Decimal { scale, .. }) => show_decimal(bytes, scale),
            Some(Logical::Uuid) => Some(format!("\"{}\"", uuid_text(bytes))),
            _ => None,
        };
        match decimal {
            Some(text) => self.out.push_str(&text),
            // Avro's way: each byte is the character with its number.
            None => write_string(
                &bytes.iter().map(|byte| char::from(*byte)).collect::<String>(),
                &mut self.out,
            ),
        }
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) {
        let _ = self.out.write_fmt(text);
    }
}
