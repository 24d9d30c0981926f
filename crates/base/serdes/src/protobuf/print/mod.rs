//! A schema as text, in one form however it was written: the order of definitions stays, comments and formatting don't.
//!
//! The text can be read by every parser of `.proto` files. Reading it again gives the same text.

mod nested;
mod values;

use prost_reflect::{DescriptorPool, DynamicMessage};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto,
};

use super::link::Linked;
use super::names::{Names, join};
use super::options::quoted;
use super::similar_fields::declared;
use nested::{Nested, local_type};

/// The largest numbers of fields and of values in enums. People write `max`.
const FIELD_MAX: i32 = 536_870_911;
const VALUE_MAX: i32 = i32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    AsWritten,
    /// Like `AsWritten`, but every map is written as `map<…>`.
    WithShortMaps,
    /// Like `WithShortMaps`, and sorted where the order means nothing.
    Sorted,
}

pub fn print(linked: &Linked, form: Form) -> String {
    let pool = linked.file.parent_pool();
    let mut printer = Printer {
        linked,
        pool,
        names: Names::new(pool.file_descriptor_protos()),
        form,
        out: String::new(),
        indent: 0,
        start: 0,
        gap: false,
    };
    printer.file();
    printer.out
}

struct Printer<'a> {
    linked: &'a Linked,
    pool: &'a DescriptorPool,
    names: Names,
    form: Form,
    out: String,
    indent: usize,
    /// Where the innermost block begins.
    start: usize,
    /// Whether an empty line comes before the next one, unless that is the first of its block.
    gap: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldParent {
    Message,
    Oneof,
    Extension,
}

impl Printer<'_> {
    fn line(&mut self, text: &str) {
        if std::mem::take(&mut self.gap) && self.out.len() > self.start {
            self.out.push('\n');
        }
        self.out.extend(std::iter::repeat_n("  ", self.indent));
        self.out.push_str(text);
        self.out.push('\n');
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.line(&format!("{head} {{"));
        let outer = std::mem::replace(&mut self.start, self.out.len());
        self.indent += 1;
        body(self);
        self.indent -= 1;
        self.gap = false;
        if self.out.len() == self.start {
            self.out.pop();
            self.out.push_str("}\n");
        } else {
            self.line("}");
        }
        self.start = outer;
    }

    fn file(&mut self) {
        let linked = self.linked;
        let file = linked.file.file_descriptor_proto();
        let package = file.package();
        self.line(&format!(
            "syntax = \"{}\";",
            if self.is_proto3() { "proto3" } else { "proto2" }
        ));
        if !package.is_empty() {
            self.line(&format!("package {package};"));
        }
        self.gap = true;
        for import in self.sorted(&linked.imports, |import| import.path.clone()) {
            let public = if import.is_public { "public " } else { "" };
            self.line(&format!("import {public}{};", quoted(import.path.as_bytes())));
        }
        self.options("", package, file.options.is_some().then(|| linked.file.options()));
        self.gap = true;
        for message in &file.message_type {
            self.message(package, message);
        }
        for definition in &file.enum_type {
            self.enumeration(package, definition);
        }
        self.gap = true;
        self.extensions(package, &file.extension);
        self.gap = true;
        for service in &file.service {
            self.service(package, service);
        }
    }

    /// Whether this is the full name of a map entry that is printed as a message.
    fn spells(&self, name: &str) -> bool {
        self.form == Form::AsWritten && self.linked.spelled_entries.contains(name)
    }

    fn is_proto3(&self) -> bool {
        self.linked.file.syntax() == prost_reflect::Syntax::Proto3
    }

    fn sorted<'v, T, K: Ord>(&self, values: impl IntoIterator<Item = &'v T>, key: impl Fn(&T) -> K) -> Vec<&'v T> {
        let mut values: Vec<&T> = values.into_iter().collect();
        if self.form == Form::Sorted {
            values.sort_by_key(|value| key(value));
        }
        values
    }

    /// The options of the definition with the full name `owner`.
    fn statements(&self, owner: &str, scope: &str, options: Option<DynamicMessage>) -> Vec<String> {
        let known = options.map(|options| values::statements(&options, scope, &self.names));
        let open = self.linked.open.get(owner).map_or(&[][..], Vec::as_slice);
        let open = self.sorted(open, |option| option.clone()).into_iter().cloned();
        known.unwrap_or_default().into_iter().chain(open).collect()
    }

    fn options(&mut self, owner: &str, scope: &str, options: Option<DynamicMessage>) {
        self.gap = true;
        for statement in self.statements(owner, scope, options) {
            self.line(&format!("option {statement};"));
        }
    }

    fn message(&mut self, scope: &str, message: &DescriptorProto) {
        let name = join(scope, message.name());
        self.block(&format!("message {}", message.name()), |printer| {
            printer.message_body(&name, message)
        });
    }

    fn message_body(&mut self, name: &str, message: &DescriptorProto) {
        let ranges = message
            .reserved_range
            .iter()
            .map(|range| (range.start(), range.end().saturating_sub(1)));
        self.reserved(ranges.collect(), FIELD_MAX, &message.reserved_name);
        let options = message
            .options
            .as_ref()
            .and_then(|_| self.pool.get_message_by_name(name));
        self.options(name, name, options.map(|descriptor| descriptor.options()));
        if self.spells(name) {
            self.line("option map_entry = true;");
        }

        let mut nested = Nested::new(message, |entry| self.spells(&join(name, entry)));
        let mut plain = Vec::new();
        let mut oneofs: Vec<Vec<&FieldDescriptorProto>> = vec![Vec::new(); message.oneof_decl.len()];
        for field in self.sorted(&message.field, |field| field.number()) {
            // The parser makes a oneof for each optional field of proto3. Nobody has written it.
            let index = field.oneof_index.filter(|_| !field.proto3_optional());
            let oneof = index.and_then(|index| oneofs.get_mut(usize::try_from(index).ok()?));
            oneof.unwrap_or(&mut plain).push(field);
        }
        self.gap = true;
        for field in plain {
            self.member(name, field, FieldParent::Message, &mut nested);
        }
        let oneofs: Vec<(usize, Vec<&FieldDescriptorProto>)> = oneofs.into_iter().enumerate().collect();
        for (index, fields) in self.sorted(&oneofs, |(_, fields)| fields.first().map(|field| field.number())) {
            if !fields.is_empty() {
                self.gap = true;
                self.oneof(name, message, *index, fields, &mut nested);
            }
        }
        let ranges: Vec<_> = message
            .extension_range
            .iter()
            .map(|range| (range.start(), range.end().saturating_sub(1)))
            .collect();
        self.gap = true;
        self.ranges("extensions", ranges, FIELD_MAX);
        self.extensions(name, &message.extension);
        self.gap = true;
        for message in nested.others() {
            self.message(name, message);
        }
        for definition in &message.enum_type {
            self.enumeration(name, definition);
        }
    }

    fn oneof(
        &mut self,
        scope: &str,
        message: &DescriptorProto,
        index: usize,
        fields: &[&FieldDescriptorProto],
        nested: &mut Nested<'_>,
    ) {
        let oneof = &message.oneof_decl[index];
        // Messages can't stand inside of it.
        let hidden = fields.iter().filter(|field| field.r#type() == Type::Group).count();
        for _ in 0..hidden {
            for message in nested.before_hidden() {
                self.message(scope, message);
            }
        }
        let descriptor = oneof
            .options
            .as_ref()
            .and_then(|_| self.pool.get_message_by_name(scope));
        let options = descriptor.and_then(|descriptor| descriptor.oneofs().nth(index).map(|oneof| oneof.options()));
        self.block(&format!("oneof {}", oneof.name()), |printer| {
            let name = join(scope, oneof.name());
            printer.options(&name, &name, options);
            printer.gap = true;
            for field in fields {
                printer.field(scope, field, FieldParent::Oneof);
            }
        });
    }

    /// A field of a message, and before it the messages that must come before its hidden one.
    fn member(&mut self, scope: &str, field: &FieldDescriptorProto, parent: FieldParent, nested: &mut Nested<'_>) {
        if field.r#type() == Type::Group || self.map_type(scope, field).is_some() {
            for message in nested.before_hidden() {
                self.message(scope, message);
            }
        }
        self.field(scope, field, parent);
    }

    fn field(&mut self, scope: &str, field: &FieldDescriptorProto, parent: FieldParent) {
        let is_group = field.r#type() == Type::Group;
        let map = self.map_type(scope, field);
        let label = match field.label() {
            _ if parent == FieldParent::Oneof || map.is_some() => "",
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.is_proto3() && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        };
        let (kind, name) = if is_group {
            ("group".to_owned(), local_type(field))
        } else {
            (
                map.unwrap_or_else(|| self.type_name(scope, field)),
                declared(field.name()),
            )
        };
        let mut options: Vec<String> = Vec::new();
        options.extend(default(field).map(|value| format!("default = {value}")));
        let json_name = field
            .json_name
            .as_ref()
            .filter(|json_name| **json_name != lower_camel(declared(field.name())));
        options.extend(json_name.map(|json_name| format!("json_name = {}", quoted(json_name.as_bytes()))));
        options.extend(self.field_options(scope, field, parent));
        let options = if options.is_empty() {
            String::new()
        } else {
            format!(" [{}]", options.join(", "))
        };
        let head = format!("{label}{kind} {name} = {}{options}", field.number());
        if !is_group {
            return self.line(&format!("{head};"));
        }
        if let Some(group) = self.pool.get_message_by_name(field.type_name()) {
            self.block(&head, |printer| {
                printer.message_body(group.full_name(), group.descriptor_proto())
            });
        }
    }

    fn field_options(&self, scope: &str, field: &FieldDescriptorProto, parent: FieldParent) -> Vec<String> {
        let name = join(scope, declared(field.name()));
        let number = field.number().unsigned_abs();
        let options = field.options.as_ref().and_then(|_| {
            if parent == FieldParent::Extension {
                return self
                    .pool
                    .get_extension_by_name(&name)
                    .map(|extension| extension.options());
            }
            let message = self.pool.get_message_by_name(scope)?;
            message.get_field(number).map(|field| field.options())
        });
        self.statements(&name, &name, options)
    }

    fn type_name(&self, scope: &str, field: &FieldDescriptorProto) -> String {
        match field.r#type() {
            Type::Message | Type::Enum | Type::Group => self.short(field.type_name(), scope),
            scalar => scalar.as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase(),
        }
    }

    fn short(&self, type_name: &str, scope: &str) -> String {
        let target = type_name.trim_start_matches('.');
        self.names.short(target, scope, self.linked.file.package_name())
    }

    /// The type of a field that is a map.
    fn map_type(&self, scope: &str, field: &FieldDescriptorProto) -> Option<String> {
        if field.r#type() != Type::Message || field.label() != Label::Repeated {
            return None;
        }
        let entry = self.pool.get_message_by_name(field.type_name())?;
        let [key, value] = entry.descriptor_proto().field.as_slice() else {
            return None;
        };
        let types = || format!("map<{}, {}>", self.type_name(scope, key), self.type_name(scope, value));
        (entry.is_map_entry() && !self.spells(entry.full_name())).then(types)
    }

    fn enumeration(&mut self, scope: &str, definition: &EnumDescriptorProto) {
        let name = join(scope, definition.name());
        let descriptor = self.pool.get_enum_by_name(&name);
        self.block(&format!("enum {}", definition.name()), |printer| {
            let ranges = definition
                .reserved_range
                .iter()
                .map(|range| (range.start(), range.end()));
            printer.reserved(ranges.collect(), VALUE_MAX, &definition.reserved_name);
            let descriptor = descriptor.as_ref();
            let options = definition.options.as_ref().and(descriptor);
            printer.options(&name, &name, options.map(|descriptor| descriptor.options()));
            printer.gap = true;
            // In proto3, zero must precede even the negative values.
            let is_proto3 = printer.is_proto3();
            for value in printer.sorted(&definition.value, |value| {
                (
                    is_proto3 && value.number() != 0,
                    value.number(),
                    value.name().to_owned(),
                )
            }) {
                let name = join(scope, value.name());
                let options = value.options.as_ref().and(descriptor);
                let options = options.and_then(|descriptor| descriptor.get_value_by_name(value.name()));
                let options = printer.statements(&name, &name, options.map(|value| value.options()));
                let options = if options.is_empty() {
                    String::new()
                } else {
                    format!(" [{}]", options.join(", "))
                };
                printer.line(&format!("{} = {}{options};", value.name(), value.number()));
            }
        });
    }

    fn extensions(&mut self, scope: &str, extensions: &[FieldDescriptorProto]) {
        for extensions in extensions.chunk_by(|left, right| left.extendee == right.extendee) {
            let extended = self.short(extensions[0].extendee(), scope);
            self.block(&format!("extend {extended}"), |printer| {
                for extension in extensions {
                    printer.field(scope, extension, FieldParent::Extension);
                }
            });
        }
    }

    fn service(&mut self, scope: &str, service: &ServiceDescriptorProto) {
        let name = join(scope, service.name());
        let descriptor = self.pool.get_service_by_name(&name);
        self.block(&format!("service {}", service.name()), |printer| {
            let options = service.options.as_ref().and(descriptor.as_ref());
            printer.options(&name, &name, options.map(|descriptor| descriptor.options()));
            printer.gap = true;
            for (index, method) in service.method.iter().enumerate() {
                let descriptor = method.options.as_ref().and(descriptor.as_ref());
                let options =
                    descriptor.and_then(|service| service.methods().nth(index).map(|method| method.options()));
                printer.method(&name, method, options);
            }
        });
    }

    fn method(&mut self, scope: &str, method: &MethodDescriptorProto, options: Option<DynamicMessage>) {
        let stream = |is_stream: bool| if is_stream { "stream " } else { "" };
        let head = format!(
            "rpc {} ({}{}) returns ({}{})",
            method.name(),
            stream(method.client_streaming()),
            self.short(method.input_type(), scope),
            stream(method.server_streaming()),
            self.short(method.output_type(), scope),
        );
        let name = join(scope, method.name());
        if self.statements(&name, &name, options.clone()).is_empty() {
            self.line(&format!("{head};"));
        } else {
            self.block(&head, |printer| printer.options(&name, &name, options));
        }
    }

    fn reserved(&mut self, ranges: Vec<(i32, i32)>, max: i32, names: &[String]) {
        self.gap = true;
        self.ranges("reserved", ranges, max);
        if !names.is_empty() {
            let names = self.sorted(names, |name| name.clone()).into_iter();
            let names: Vec<String> = names.map(|name| quoted(name.as_bytes())).collect();
            self.line(&format!("reserved {};", names.join(", ")));
        }
    }

    fn ranges(&mut self, keyword: &str, ranges: Vec<(i32, i32)>, max: i32) {
        if ranges.is_empty() {
            return;
        }
        let range = |(start, end): &(i32, i32)| match *end {
            end if end == *start => start.to_string(),
            end if end == max => format!("{start} to max"),
            end => format!("{start} to {end}"),
        };
        let ranges: Vec<String> = self.sorted(&ranges, |range| *range).into_iter().map(range).collect();
        self.line(&format!("{keyword} {};", ranges.join(", ")));
    }
}

/// The default of a field as a file says it. The descriptor has text for every type.
fn default(field: &FieldDescriptorProto) -> Option<String> {
    let value = field.default_value.as_deref()?;
    Some(match field.r#type() {
        Type::String => quoted(value.as_bytes()),
        Type::Bytes => format!("\"{value}\""),
        Type::Float | Type::Double => match value.parse::<f64>() {
            Ok(number) => format!("{number:?}").to_ascii_lowercase(),
            Err(_) => value.to_owned(),
        },
        _ => value.to_owned(),
    })
}

/// The name of a field in JSON if its definition names none.
pub fn lower_camel(name: &str) -> String {
    let mut result = String::new();
    let mut is_word = false;
    for character in name.chars() {
        if character == '_' {
            is_word = true;
        } else if std::mem::take(&mut is_word) {
            result.push(character.to_ascii_uppercase());
        } else {
            result.push(character);
        }
    }
    result
}
