//! The content of the inputs. Each input has its id in every place from which a program might pass it on.

use klamm_client::{ConsumerRecord, ProducerRecord};
use klamm_verify::application::{IdSource, input_partition};
use serde_json::{Value, json};

use super::Args;

/// The name of the header and of the JSON field that hold the id.
const ID: &str = "id";
/// A message shows this much of a key or value.
const SHOWN_BYTES_MAX: usize = 100;

/// The input with this id, and the number of its key.
pub fn input(args: &Args, id: usize, partitions: usize) -> (ProducerRecord, usize) {
    let text = id.to_string();
    let (key, number) = match args.keys {
        Some(keys) => (format!("key-{}", id % keys), id % keys),
        None => (text.clone(), id),
    };
    let value = match &args.value {
        Some(template) => template.replace("{id}", &text),
        None => default_value(&args.id, id).to_string(),
    };
    let record = ProducerRecord::to(args.input.as_str()).key(key).value(value);
    let record = record.partition(input_partition(number, partitions));
    let record = match &args.id {
        IdSource::Header(name) if name != ID => record.header(name, text.clone()),
        _ => record,
    };
    (record.header(ID, text), number)
}

fn default_value(source: &IdSource, id: usize) -> Value {
    let mut value = json!({ ID: id });
    if let IdSource::Json(path) = source {
        let mut names = path.split('.');
        let outermost = names.next().unwrap_or(ID);
        value[outermost] = names.rfold(json!(id), |inner, name| json!({ name: inner }));
    }
    value
}

/// A dead letter is usually a copy of the input, so its id need not be in the place that `--id` names.
pub fn dead_letter_id(args: &Args, record: &ConsumerRecord) -> Option<usize> {
    let places = [
        args.id.clone(),
        IdSource::Header(ID.to_owned()),
        IdSource::Json(ID.to_owned()),
    ];
    let key = args.keys.is_none().then_some(IdSource::Key);
    places.into_iter().chain(key).find_map(|place| place.read(record))
}

/// Describes an output in which no id was found.
pub fn describe(record: &ConsumerRecord) -> String {
    let shown = |bytes: Option<&[u8]>| match bytes {
        Some(bytes) => {
            let text = bytes[..bytes.len().min(SHOWN_BYTES_MAX)].escape_ascii().to_string();
            format!("`{}`", text.replace("\\\"", "\""))
        }
        None => "null".to_owned(),
    };
    let names: Vec<String> = record.headers.iter().map(|header| shown(Some(&header.key))).collect();
    let (key, value) = (shown(record.key.as_deref()), shown(record.value.as_deref()));
    format!(
        "the key {key}, the value {value} and the headers [{}]",
        names.join(", ")
    )
}
