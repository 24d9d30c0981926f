//! JSON as a payload. A value of a union may stand alone or as `{"name of the branch": value}`, and a field with a default
//! may be left out.

use std::collections::HashSet;

use super::logical::{Logical, read_decimal};
use super::{DEPTH_MAX, Field, Fixed, Kind, Record, Type, TypeId, Types, Union};
use crate::json::{self, Dialect, Value, quoted};
use crate::trouble::Trouble;
use crate::{PayloadError, varint};

/// Defaults stand for many values, and each branch of a union is tried.
const STEPS_MAX: usize = 3_000_000;
const PAYLOAD_BYTES_MAX: usize = 64 << 20;

pub fn write(types: &Types, json: &str) -> Result<Vec<u8>, PayloadError> {
    encode(types, &parse(json)?, false, PAYLOAD_BYTES_MAX)
}

/// Reads the JSON encoding of Avro's specification: unions name their branch, and logical types have no text form.
pub fn write_standard(types: &Types, json: &str, bytes_max: usize) -> Result<Vec<u8>, PayloadError> {
    if types.is_raw_bytes() {
        Ok(binary(None, &parse(json)?)?)
    } else {
        encode(types, &parse(json)?, true, bytes_max)
    }
}

fn parse(json: &str) -> Result<Value, PayloadError> {
    json::parse(json, Dialect::Json).map_err(|error| PayloadError::new(error.to_string()))
}

fn encode(types: &Types, value: &Value, is_standard: bool, bytes_max: usize) -> Result<Vec<u8>, PayloadError> {
    let mut writer = Writer {
        types,
        out: Vec::new(),
        steps: 0,
        depth: 0,
        in_default: false,
        is_standard,
        bytes_max,
    };
    writer.value(types.root, value)?;
    Ok(writer.out)
}

struct Writer<'a> {
    types: &'a Types,
    out: Vec<u8>,
    steps: usize,
    depth: usize,
    /// Defaults in schemas are written in Avro's own way: decimals as bytes, unions without a name.
    in_default: bool,
    is_standard: bool,
    bytes_max: usize,
}

impl Writer<'_> {
    fn value(&mut self, id: TypeId, json: &Value) -> Result<(), Trouble> {
        self.steps += 1;
        if self.depth > DEPTH_MAX || self.steps > STEPS_MAX || self.out.len() > self.bytes_max {
            return Err(Trouble::new("this would be too large or too deeply nested"));
        }
        self.depth += 1;
        let types = self.types;
        let result = self.any(&types[id], json);
        self.depth -= 1;
        result
    }

    fn any(&mut self, found: &Type, json: &Value) -> Result<(), Trouble> {
        let logical = found.logical.filter(|_| !self.in_default && !self.is_standard);
        match (&found.kind, json) {
            (Kind::Int | Kind::Long, Value::String(_)) if self.is_standard => return Err(expected(&found.kind, json)),
            (Kind::Null, Value::Null) => {}
            (Kind::Boolean, Value::Bool(value)) => self.out.push(u8::from(*value)),
            (Kind::Int, _) => {
                let number = self.integer(found, json)?;
                if i32::try_from(number).is_err() {
                    return Err(Trouble::new(format!("{number} is too large for an int")));
                }
                varint::write(number, &mut self.out);
            }
            (Kind::Long, _) => {
                let number = self.integer(found, json)?;
                varint::write(number, &mut self.out);
            }
            (Kind::Float, _) => self.out.extend(float(json)?.to_le_bytes()),
            (Kind::Double, _) => self.out.extend(fraction(json)?.to_le_bytes()),
            (Kind::Bytes, _) => {
                let bytes = binary(logical, json)?;
                self.bytes(&bytes);
            }
            (Kind::Fixed(fixed), _) => {
                let bytes = fixed_bytes(fixed, logical, json)?;
                self.out.extend(bytes);
            }
            (Kind::String, Value::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Enum(symbols), Value::String(symbol)) => match symbols.symbols.get_index_of(symbol) {
                Some(index) => varint::write(index as i64, &mut self.out),
                None => return Err(Trouble::new(format!("the enum has no symbol {}", quoted(symbol)))),
            },
            (Kind::Array(items), Value::Array(list)) => {
                self.block(list.len());
                for (index, item) in list.iter().enumerate() {
                    self.value(*items, item)
                        .map_err(|trouble| trouble.in_item(index as u64))?;
                }
                self.block_end(list.len());
            }
            (Kind::Map(values), Value::Object(map)) => {
                self.block(map.len());
                for (name, value) in map {
                    self.bytes(name.as_bytes());
                    self.value(*values, value).map_err(|trouble| trouble.in_field(name))?;
                }
                self.block_end(map.len());
            }
            (Kind::Record(record), Value::Object(object)) => self.record(record, object)?,
            (Kind::Union(union), _) => self.union(union, json)?,
            (kind, _) => return Err(expected(kind, json)),
        }
        Ok(())
    }

    /// Some languages write whole numbers as `1.0` or `1e3`. Outside the standard encoding, that form selects a union's
    /// floating-point branch.
    fn integer(&self, found: &Type, json: &Value) -> Result<i64, Trouble> {
        integer(found, json).or_else(|trouble| match json {
            Value::Number(digits) if self.is_standard && !self.in_default => whole_number(digits).ok_or(trouble),
            _ => Err(trouble),
        })
    }

    fn record(&mut self, record: &Record, object: &json::Object) -> Result<(), Trouble> {
        let given = |name: &str, field: &Field| {
            let mut aliases = field.aliases.iter().filter(|alias| !record.fields.contains_key(*alias));
            object
                .get_key_value(name)
                .or_else(|| aliases.find_map(|alias| object.get_key_value(alias)))
        };
        if object.keys().any(|name| !record.fields.contains_key(name)) {
            self.steps += record
                .fields
                .values()
                .map(|field| 1 + field.aliases.len())
                .sum::<usize>();
            let used = record
                .fields
                .iter()
                .filter_map(|(name, field)| Some(given(name, field)?.0));
            let used: HashSet<&String> = used.collect();
            // Java's decoder skips further fields too. Beside a missing field, a further one is probably its misspelling.
            let skips = self.is_standard && used.len() == record.fields.len();
            if let Some(name) = object.keys().find(|name| !skips && !used.contains(name)) {
                return Err(Trouble::new(format!("the record has no field {}", quoted(name))));
            }
        }
        for (name, field) in &record.fields {
            self.steps += field.aliases.len();
            let result = match given(name, field) {
                Some((_, value)) => self.value(field.type_id, value),
                None => self.default(field),
            };
            result.map_err(|trouble| trouble.in_field(name))?;
        }
        Ok(())
    }

    fn default(&mut self, field: &Field) -> Result<(), Trouble> {
        let default = field
            .default
            .as_ref()
            .ok_or_else(|| Trouble::new("the field is missing and has no default"))?;
        let outer = std::mem::replace(&mut self.in_default, true);
        let result = self.value(field.type_id, default);
        self.in_default = outer;
        result
    }

    fn union(&mut self, union: &Union, json: &Value) -> Result<(), Trouble> {
        let named = match json {
            Value::Object(object) if object.len() == 1 && !self.in_default => {
                object.first().and_then(|(name, value)| {
                    let mut branches = union.branches.iter();
                    Some((
                        branches.position(|branch| self.types[*branch].kind.branch_name() == *name)?,
                        value,
                    ))
                })
            }
            _ => None,
        };
        // A payload in JSON names the branch only if the value alone could belong to several.
        match named {
            Some((index, value)) if !union.plain || self.is_standard => self.branch(union, index, value),
            None if self.is_standard && !self.in_default && *json != Value::Null => Err(Trouble::new(
                r#"the value of a union must name one of its branches, as in {"string": "text"}"#,
            )),
            Some((index, value)) => self.bare(union, json).or_else(|_| self.branch(union, index, value)),
            None => self.bare(union, json),
        }
    }

    /// The first branch that the value fits.
    fn bare(&mut self, union: &Union, json: &Value) -> Result<(), Trouble> {
        let mut troubles = Vec::new();
        for (index, branch) in union.branches.iter().enumerate() {
            match self.branch(union, index, json) {
                Ok(()) => return Ok(()),
                Err(trouble) if !matches!(self.types[*branch].kind, Kind::Null) => troubles.push(trouble),
                Err(_) => {}
            }
        }
        // With one branch besides null, what is wrong lies there.
        match (troubles.pop(), troubles.is_empty()) {
            (Some(trouble), true) => Err(trouble),
            _ => Err(Trouble::new(format!("no branch of the union matches {}", json.kind()))),
        }
    }

    fn branch(&mut self, union: &Union, index: usize, json: &Value) -> Result<(), Trouble> {
        let start = self.out.len();
        varint::write(index as i64, &mut self.out);
        let result = self.value(union.branches[index], json);
        if result.is_err() {
            self.out.truncate(start);
        }
        result
    }

    /// Each block of values begins with their number; one without any is the end.
    fn block(&mut self, length: usize) {
        varint::write(length as i64, &mut self.out);
    }

    fn block_end(&mut self, length: usize) {
        if length > 0 {
            varint::write(0, &mut self.out);
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        varint::write(bytes.len() as i64, &mut self.out);
        self.out.extend(bytes);
    }
}

fn expected(kind: &Kind, json: &Value) -> Trouble {
    Trouble::new(format!("{} is expected, not {}", kind.branch_name(), json.kind()))
}

fn integer(found: &Type, json: &Value) -> Result<i64, Trouble> {
    match json {
        Value::Number(digits) => digits
            .parse()
            .map_err(|_| Trouble::new(format!("{} is not a 64-bit integer", quoted(digits)))),
        Value::String(text) if found.logical.is_some() => found
            .logical
            .and_then(|logical| logical.read_time(text))
            .ok_or_else(|| Trouble::new(format!("{} is not a valid date or time of this type", quoted(text)))),
        _ => Err(expected(&found.kind, json)),
    }
}

/// The exact value of a JSON number with a fraction or an exponent.
fn whole_number(text: &str) -> Option<i64> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i64 = format!("{whole}{fraction}").parse().ok()?;
    let exponent = exponent
        .parse::<i32>()
        .ok()?
        .checked_sub(fraction.len().try_into().ok()?)?;
    let factor = 10i64.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        (digits % factor == 0).then_some(digits / factor)
    } else {
        digits.checked_mul(factor)
    }
}

fn float(json: &Value) -> Result<f32, Trouble> {
    let wide = fraction(json)?;
    if wide.is_finite() && (wide as f32).is_infinite() {
        return Err(Trouble::new(format!("{wide:e} is too large for a float")));
    }
    Ok(wide as f32)
}

fn fraction(json: &Value) -> Result<f64, Trouble> {
    match json {
        Value::Number(digits) => {
            let finite = digits.parse().ok().filter(|number: &f64| number.is_finite());
            finite.ok_or_else(|| Trouble::new(format!("{} is too large for a double", quoted(digits))))
        }
        Value::String(text) => match text.as_str() {
            "NaN" => Ok(f64::NAN),
            "Infinity" => Ok(f64::INFINITY),
            "-Infinity" => Ok(f64::NEG_INFINITY),
            _ => Err(Trouble::new(format!("{} is not a number", quoted(text)))),
        },
        _ => Err(Trouble::new(format!("a number is expected, not {}", json.kind()))),
    }
}

fn binary(logical: Option<Logical>, json: &Value) -> Result<Vec<u8>, Trouble> {
    match (logical, json) {
        (Some(Logical::Decimal { precision, scale }), Value::Number(text) | Value::String(text)) => {
            read_decimal(text, precision, scale).map_err(Trouble::new)
        }
        (_, Value::String(text)) => {
            let bytes = text.chars().map(|letter| u8::try_from(u32::from(letter)));
            let bytes = bytes.collect::<Result<_, _>>();
            bytes.map_err(|_| Trouble::new("bytes must be written as characters from \\u0000 to \\u00ff"))
        }
        _ => Err(Trouble::new(format!(
            "bytes are expected as a string, not {}",
            json.kind()
        ))),
    }
}

fn fixed_bytes(fixed: &Fixed, logical: Option<Logical>, json: &Value) -> Result<Vec<u8>, Trouble> {
    if let (Some(Logical::Uuid), Value::String(text)) = (logical, json) {
        return read_uuid(text).ok_or_else(|| Trouble::new(format!("{} is not a UUID", quoted(text))));
    }
    let mut bytes = binary(logical, json)?;
    if matches!(logical, Some(Logical::Decimal { .. })) && fixed.size < PAYLOAD_BYTES_MAX {
        // The first bit is the sign.
        let fill = if bytes.first().is_some_and(|byte| *byte >= 0x80) {
            0xff
        } else {
            0
        };
        let missing = fixed.size.saturating_sub(bytes.len());
        bytes.splice(0..0, std::iter::repeat_n(fill, missing));
    }
    if bytes.len() != fixed.size {
        return Err(Trouble::new(format!(
            "a length of {} is expected, not {}",
            fixed.size,
            bytes.len()
        )));
    }
    Ok(bytes)
}

fn read_uuid(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'-').collect();
    if digits.len() != 32 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let pairs = digits
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
    pairs.collect()
}
