//! Filters in the Common Expression Language (CEL), with the names that Kafka UI gives to the parts of a record.
//!
//! They run inside a broker, so nothing is allowed that could build values much larger than the record, and loops look
//! at the clock.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cel::common::ast::{CallExpr, ComprehensionExpr, Expr, LiteralValue, operators};
use cel::extractors::This;
use cel::{Context, Env, IdedExpr, ParseErrors, Value};
use regex::Regex;
use rustix::time::{ClockId, clock_gettime};

use super::filter::{Candidate, FilterError, compile};

const RECORD: &str = "record";
const FIELDS: [&str; 8] = [
    "partition",
    "offset",
    "timestampMs",
    "key",
    "keyAsText",
    "value",
    "valueAsText",
    "headers",
];
const FUNCTIONS: [&str; 17] = [
    "size",
    "contains",
    "startsWith",
    "endsWith",
    "matches",
    "indexOf",
    "lastIndexOf",
    "charAt",
    "substring",
    "lowerAscii",
    "upperAscii",
    "trim",
    "int",
    "uint",
    "double",
    "string",
    "type",
];
/// What `type` answers.
const TYPES: [&str; 8] = ["int", "uint", "double", "bool", "string", "list", "map", "null_type"];
/// Nobody can write this name.
const HAS_TIME: &str = "@has_time";

const DEPTH_MAX: u16 = 24;
/// Without optimisation, the parser needs more than the usual 2 MiB for that depth.
const PARSER_STACK_BYTES: usize = 32 << 20;
const TOO_DEEP: &str = "it is nested too deeply";
/// Of additions, which can join texts and lists, and of regular expressions.
const COSTLY_MAX: usize = 8;
/// JSON takes up to fifty times its size once it is read.
const JSON_BYTES_MAX: usize = 1 << 20;
/// Of the processor's time: a thread that has to wait for its turn doesn't make a filter slow.
const RECORD_TIME_MAX: Duration = Duration::from_secs(1);
/// Reading the processor's time is a system call, so it is read only when a record has taken this long.
const UNCOUNTED: Duration = Duration::from_millis(1);
/// An error may quote a whole value.
const REASON_BYTES_MAX: usize = 200;

pub struct Expression {
    tree: IdedExpr,
    /// Those of `FIELDS` that it reads.
    fields: BTreeSet<&'static str>,
    functions: Context<'static, 'static>,
    /// For the loops over the present record.
    time: Arc<Mutex<RecordTime>>,
}

/// The time that one record has left, on the thread that began it.
struct RecordTime {
    /// The time can't be over before this.
    check_at: Instant,
    /// The thread's processor time at which it is over. Set at the first check.
    over_at: Option<Duration>,
}

impl RecordTime {
    fn begin() -> RecordTime {
        RecordTime {
            check_at: Instant::now() + UNCOUNTED,
            over_at: None,
        }
    }

    fn is_over(&mut self) -> bool {
        let now = Instant::now();
        if now < self.check_at {
            return false;
        }
        let used = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let left = self.over_at.get_or_insert(used + RECORD_TIME_MAX).saturating_sub(used);
        self.check_at = now + left;
        left.is_zero()
    }
}

/// Why an expression has no answer for a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// For example, the record lacks a field.
    Error(String),
    TooSlow,
}

impl Expression {
    pub fn parse(source: &str) -> Result<Expression, FilterError> {
        let mut env = Env::stdlib();
        env.add_extension(cel::extensions::strings).map_err(refused)?;
        let mut tree = tree_of(&env, source)?;
        let mut check = Check::default();
        check.node(&mut tree, 0)?;

        let mut functions = Context::with_env(Arc::new(env));
        // The interpreter's own would compile the regular expression for each record.
        let patterns = check.patterns;
        let matches = move |This(text): This<Arc<String>>, pattern: Arc<String>| {
            patterns.get(&*pattern).is_some_and(|found| found.is_match(&text))
        };
        functions.add_function("matches", matches).map_err(refused)?;
        let time = Arc::new(Mutex::new(RecordTime::begin()));
        let left = Arc::clone(&time);
        let has_time = move || !left.lock().unwrap_or_else(PoisonError::into_inner).is_over();
        functions.add_function(HAS_TIME, has_time).map_err(refused)?;
        Ok(Expression {
            tree,
            fields: check.fields,
            functions,
            time,
        })
    }

    pub fn fits(&self, record: &Candidate<'_>) -> Result<bool, NoAnswer> {
        let mut fields = HashMap::new();
        for name in &self.fields {
            fields.extend(field(name, record)?.map(|value| (*name, value)));
        }
        let mut scope = self.functions.new_inner_scope();
        scope.add_variable_from_value(RECORD, fields);
        let time = || self.time.lock().unwrap_or_else(PoisonError::into_inner);
        *time() = RecordTime::begin();
        match scope.resolve(&self.tree) {
            _ if time().is_over() => Err(NoAnswer::TooSlow),
            Ok(Value::Bool(fits)) => Ok(fits),
            Ok(_) => Err(NoAnswer::Error("The result is neither true nor false".to_owned())),
            Err(error) => Err(NoAnswer::Error(short(error.to_string()))),
        }
    }
}

/// `None` if the record has no such part, so that `has(record.key)` is false.
fn field(name: &str, record: &Candidate<'_>) -> Result<Option<Value>, NoAnswer> {
    Ok(match name {
        "partition" => Some(record.partition.into()),
        "offset" => Some(record.offset.into()),
        "timestampMs" => Some(record.timestamp.into()),
        "key" => record.key.map(json_or_text).transpose()?,
        "keyAsText" => record.key.map(Value::from),
        "value" => record.value.map(json_or_text).transpose()?,
        "valueAsText" => record.value.map(Value::from),
        _ => {
            let headers = record.headers.iter();
            let headers = headers.map(|(name, value)| (name.as_str(), value.as_ref().map(|shown| shown.text.as_str())));
            Some(headers.collect::<HashMap<_, _>>().into())
        }
    })
}

fn json_or_text(text: &str) -> Result<Value, NoAnswer> {
    if !text.trim_ascii_start().starts_with(['{', '[']) {
        return Ok(text.into());
    }
    if text.len() > JSON_BYTES_MAX {
        let reason = "JSON of more than 1 MiB can only be searched as record.keyAsText or record.valueAsText";
        return Err(NoAnswer::Error(reason.to_owned()));
    }
    Ok(serde_json::from_str(text).map_or_else(|_| text.into(), of_json))
}

fn of_json(json: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::Null,
        Json::Bool(truth) => Value::Bool(truth),
        // Signed if possible, as the numbers in an expression are.
        Json::Number(number) => (number.as_i64().map(Value::Int))
            .or_else(|| number.as_u64().map(Value::UInt))
            .unwrap_or_else(|| number.as_f64().into()),
        Json::String(text) => text.into(),
        Json::Array(items) => items.into_iter().map(of_json).collect::<Vec<_>>().into(),
        Json::Object(members) => {
            let members = members.into_iter().map(|(name, value)| (name, of_json(value)));
            members.collect::<HashMap<_, _>>().into()
        }
    }
}

/// Parses on a thread with a large stack, because a stack that overflows would end the node.
fn tree_of(env: &Env, source: &str) -> Result<IdedExpr, FilterError> {
    let parse = || {
        let parser = env.parser().max_recursion_depth(DEPTH_MAX);
        parser.enable_optional_syntax(false).parse(source).map_err(unreadable)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
        let parsed = thread.spawn_scoped(scope, parse).map_err(refused)?.join();
        parsed.map_err(|_| refused("the parser failed"))?
    })
}

/// The first error, without the parser's names for all that could have stood there.
fn unreadable(errors: ParseErrors) -> FilterError {
    match errors.errors.first() {
        Some(error) if !error.msg.contains("Recursion limit") => {
            let cause = error.msg.trim_start_matches("Syntax error: ");
            let cause = cause.split(" expecting {").next().unwrap_or_default();
            FilterError::Syntax(short(format!("at character {}: {cause}", error.pos.1)))
        }
        _ => refused(TOO_DEEP),
    }
}

fn short(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(REASON_BYTES_MAX));
    text
}

fn refused(reason: impl ToString) -> FilterError {
    FilterError::Refused(reason.to_string())
}

/// Walks through an expression: refuses what is not allowed, notes what it needs, and makes its loops look at the clock.
#[derive(Default)]
struct Check {
    fields: BTreeSet<&'static str>,
    patterns: HashMap<String, Regex>,
    additions: usize,
    /// The variables of the loops around the present node.
    variables: Vec<String>,
}

impl Check {
    fn node(&mut self, node: &mut IdedExpr, depth: u16) -> Result<(), FilterError> {
        if depth > DEPTH_MAX {
            return Err(refused(TOO_DEEP));
        }
        let is_literal = |item: &IdedExpr| matches!(item.expr, Expr::Literal(_));
        match &mut node.expr {
            Expr::Literal(_) => Ok(()),
            Expr::Ident(name) if self.variables.contains(name) || TYPES.contains(&name.as_str()) => Ok(()),
            Expr::Ident(name) => Err(unknown(name)),
            Expr::Select(select) if matches!(&select.operand.expr, Expr::Ident(name) if name == RECORD) => {
                let field = FIELDS.iter().find(|field| **field == select.field);
                let field = field.ok_or_else(|| unknown(&format!("{RECORD}.{}", select.field)))?;
                self.fields.insert(field);
                Ok(())
            }
            Expr::Select(select) => self.node(&mut select.operand, depth + 1),
            Expr::Call(call) => self.call(call, depth + 1),
            Expr::Comprehension(each) => self.each(each, depth + 1),
            Expr::List(list) if list.elements.iter().all(is_literal) => Ok(()),
            _ => Err(refused("it may build lists of constants, but no other lists or maps")),
        }
    }

    fn call(&mut self, call: &mut CallExpr, depth: u16) -> Result<(), FilterError> {
        let name = call.func_name.as_str();
        let is_operator = name.starts_with(['_', '@', '!', '-']) && !name.ends_with(char::is_alphanumeric);
        let is_operator = is_operator || [operators::IN, operators::NOT_STRICTLY_FALSE].contains(&name);
        if !is_operator && !FUNCTIONS.contains(&name) {
            let known = FUNCTIONS.join(", ");
            return Err(refused(format!(
                "there is no function {name}; the functions are {known}"
            )));
        }
        if name == "matches" {
            let Some(Expr::Literal(LiteralValue::String(pattern))) = call.args.last().map(|last| &last.expr) else {
                return Err(refused("matches needs a regular expression in quotes"));
            };
            let pattern = pattern.inner();
            self.patterns.insert(pattern.to_owned(), compile(pattern)?);
        }
        self.additions += usize::from(name == operators::ADD);
        if self.additions.max(self.patterns.len()) > COSTLY_MAX {
            return Err(refused(format!(
                "it has more than {COSTLY_MAX} additions or regular expressions"
            )));
        }
        let mut parts = call.target.as_deref_mut().into_iter().chain(&mut call.args);
        parts.try_for_each(|part| self.node(part, depth))
    }

    fn each(&mut self, each: &mut ComprehensionExpr, depth: u16) -> Result<(), FilterError> {
        if !matches!(each.accu_init.expr, Expr::Literal(_)) {
            return Err(refused("instead of map and filter, use exists, exists_one or all"));
        }
        // Otherwise each loop within another could double its values.
        let additions = self.additions;
        self.node(&mut each.iter_range, depth)?;
        if self.additions > additions {
            return Err(refused("a loop can't iterate over the result of an addition"));
        }
        let outer = self.variables.len();
        self.variables.extend([each.iter_var.clone(), each.accu_var.clone()]);
        self.node(&mut each.loop_step, depth)?;
        self.variables.truncate(outer);
        let call = |name: &str, args| IdedExpr {
            id: 0,
            expr: Expr::Call(CallExpr {
                func_name: name.to_owned(),
                target: None,
                args,
            }),
        };
        let goes_on = std::mem::take(&mut each.loop_cond);
        each.loop_cond = call(operators::LOGICAL_AND, vec![call(HAS_TIME, Vec::new()), goes_on]);
        Ok(())
    }
}

fn unknown(name: &str) -> FilterError {
    let known = FIELDS.map(|field| format!("{RECORD}.{field}")).join(", ");
    refused(format!("{name} is not one of {known}"))
}

#[cfg(test)]
mod tests {
    use super::super::value::plain;
    use super::*;

    const ORDER: &str = r#"{"id": 9007199254740993, "total": 12.5, "note": null, "to": {"city": "Chur"},
        "items": [{"sku": "a", "count": 1}, {"sku": "b", "count": 3}]}"#;

    fn answer(source: &str, value: &str) -> Result<bool, NoAnswer> {
        let headers = [
            ("trace".to_owned(), Some(plain(b"abc", 100))),
            ("empty".to_owned(), None),
        ];
        let record = Candidate {
            partition: 2,
            offset: 70,
            timestamp: 1000,
            key: None,
            value: Some(value),
            headers: &headers,
        };
        Expression::parse(source).unwrap().fits(&record)
    }

    #[test]
    fn expressions_read_all_parts_of_a_record() {
        for (source, expected) in [
            ("record.partition in [1, 2] && record.offset % 7 == 0", true),
            ("record.timestampMs > 1000", false),
            ("record.value.id == 9007199254740993", true),
            ("record.value.id + 1 == 9007199254740993", false),
            ("record.value.total > 12 && record.value.note == null", true),
            ("record.value.to.city.lowerAscii().startsWith('ch')", true),
            (
                "record.value.items.exists(item, item.count > 2 && item.sku == 'b')",
                true,
            ),
            ("record.value.items.all(item, item.count > 2)", false),
            ("record.value.items.exists_one(item, item.count > 0)", false),
            (
                "has(record.value.from) || has(record.key) || has(record.keyAsText)",
                false,
            ),
            ("record.headers['trace'] == 'abc' && record.headers.size() == 2", true),
            ("!('empty' in record.headers)", false),
            ("record.valueAsText.matches('[Cc]hur')", true),
            ("record.valueAsText.matches('chur')", false),
            ("type(record.value.to) == map", true),
        ] {
            assert_eq!(answer(source, ORDER), Ok(expected), "{source}");
        }
        assert_eq!(answer("record.value == '{ no JSON'", "{ no JSON"), Ok(true));
        let deepest = format!("{}1{} == 1", "int(".repeat(22), ")".repeat(22));
        assert_eq!(answer(&deepest, ""), Ok(true));
    }

    #[test]
    fn some_records_get_no_answer() {
        let large = format!("[{}0]", "0,".repeat(JSON_BYTES_MAX / 2));
        for (source, value, expected) in [
            ("record.value.from == 'Chur'", ORDER, "No such key: from"),
            ("record.offset / 0 == 1", ORDER, "Division by zero"),
            ("record.offset", ORDER, "The result is neither"),
            ("record.value.size() > 0", &large, "JSON of more than"),
        ] {
            let found = answer(source, value);
            let is_told = matches!(&found, Err(NoAnswer::Error(reason)) if reason.starts_with(expected));
            assert!(is_told, "{source}: {found:?}");
        }
        let endless = format!("{}true{}", "record.value.all(x, ".repeat(6), ")".repeat(6));
        let many = format!("[{}0]", "0,".repeat(999));
        assert_eq!(answer(&endless, &many), Err(NoAnswer::TooSlow));
        // As if the thread had waited for a processor all the time.
        let mut time = RecordTime::begin();
        for _ in 0..2 {
            time.check_at -= 2 * RECORD_TIME_MAX;
            assert!(!time.is_over());
        }
    }

    #[test]
    fn what_is_refused_is_named() {
        let doubled = "(record.value + record.value).all(x, true)";
        let sums = ["record.offset + 1 > 0"; COSTLY_MAX + 1].join(" && ");
        for (source, expected) in [
            ("record.offset >", "at character 16"),
            ("", "at character"),
            ("record.topic == 'a'", "record.topic is not one of record.partition, "),
            ("value.total > 1", "value is not one of"),
            ("record.valueAsText.replace('', 'a') == ''", "no function replace"),
            ("record.valueAsText.matches(record.keyAsText)", "in quotes"),
            ("record.valueAsText.matches('(')", "not a regular expression"),
            ("record.value.map(x, record.value).size() > 0", "instead of map"),
            ("[record.value, record.value].size() > 0", "lists of constants"),
            (doubled, "result of an addition"),
            (&sums, "more than 8 additions"),
            (&format!("{}1{}", "(".repeat(490), ")".repeat(490)), TOO_DEEP),
            (&format!("{}1 > 0", "1*".repeat(490)), TOO_DEEP),
            (&format!("record.value{}", ".a".repeat(490)), TOO_DEEP),
            (&format!("record.value{}", "[0]".repeat(320)), TOO_DEEP),
        ] {
            let error = Expression::parse(source).err().unwrap().to_string();
            assert!(error.contains(expected), "{source}: {error}");
        }
    }
}
