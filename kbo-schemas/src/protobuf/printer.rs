//! The text of a descriptor. Records name their message by its position, so nested messages keep their order, also among the entries
//! that map fields bring along.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ServiceDescriptor, Syntax, Value,
};

pub(super) fn print(file: &FileDescriptor) -> String {
    let mut printer = Printer {
        text: String::new(),
        depth: 0,
        is_proto3: file.syntax() == Syntax::Proto3,
    };
    printer.line(&format!("syntax = \"proto{}\";", if printer.is_proto3 { 3 } else { 2 }));
    if !file.package_name().is_empty() {
        printer.line(&format!("package {};", file.package_name()));
    }
    for import in file.dependencies() {
        let is_public = file.public_dependencies().any(|public| public == import);
        let name = Value::String(import.name().to_owned());
        printer.line(&format!("import {}{name};", if is_public { "public " } else { "" }));
    }
    printer.options(&file.options());
    file.messages().for_each(|message| printer.message(&message));
    file.enums().for_each(|symbols| printer.symbols(&symbols));
    file.extensions().for_each(|extension| printer.extension(&extension));
    file.services().for_each(|service| printer.service(&service));
    printer.text
}

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn line(&mut self, line: &str) {
        self.text.extend(["  ".repeat(self.depth).as_str(), line, "\n"]);
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn options(&mut self, set: &DynamicMessage) {
        options(set)
            .iter()
            .for_each(|option| self.line(&format!("option {option};")));
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.block(&format!("message {}", message.name()), |this| this.body(message));
    }

    fn body(&mut self, message: &MessageDescriptor) {
        self.options(&message.options());
        let mut fields = Vec::from_iter(message.fields());
        fields.sort_by_key(|field| field.path().last().copied());
        let (mut nested, mut oneofs) = (message.child_messages(), vec![]);
        for field in &fields {
            let oneof = field.containing_oneof().filter(|oneof| !oneof.is_synthetic());
            if oneof.as_ref().is_some_and(|oneof| oneofs.contains(oneof)) {
                continue;
            }
            let members = oneof
                .as_ref()
                .map_or_else(|| vec![field.clone()], |oneof| oneof.fields().collect());
            for own in members
                .iter()
                .filter(|one| one.is_map() || one.is_group())
                .map(FieldDescriptor::kind)
            {
                let earlier = nested.by_ref().take_while(|other| Some(other) != own.as_message());
                earlier.for_each(|other| self.message(&other));
            }
            match &oneof {
                Some(oneof) => self.block(&format!("oneof {}", oneof.name()), |this| {
                    this.options(&oneof.options());
                    members.iter().for_each(|member| this.field(member));
                }),
                None => self.field(field),
            }
            oneofs.extend(oneof);
        }
        nested.for_each(|other| self.message(&other));
        message.child_enums().for_each(|symbols| self.symbols(&symbols));
        message
            .child_extensions()
            .for_each(|extension| self.extension(&extension));
        for (word, ranges) in [
            ("extensions", Vec::from_iter(message.extension_ranges())),
            ("reserved", Vec::from_iter(message.reserved_ranges())),
        ] {
            for range in ranges {
                self.line(&format!("{word} {} to {};", range.start, range.end.saturating_sub(1)));
            }
        }
        message
            .reserved_names()
            .for_each(|name| self.line(&format!("reserved {name:?};")));
    }

    fn field(&mut self, field: &FieldDescriptor) {
        let (proto, kind) = (field.field_descriptor_proto(), field.kind());
        let mut settings = options(&field.options());
        if proto.default_value.is_some() {
            settings.insert(0, format!("default = {}", constant(&field.default_value(), &kind)));
        }
        if field.json_name() != camel_case(field.name()) {
            settings.push(format!("json_name = {}", Value::String(field.json_name().to_owned())));
        }
        let (label, number) = (
            self.label(proto),
            format!("= {}{}", field.number(), bracketed(&settings)),
        );
        match &kind {
            Kind::Message(group) if field.is_group() => {
                self.block(&format!("{label}group {} {number}", group.name()), |this| {
                    this.body(group)
                });
            }
            Kind::Message(entry) if field.is_map() => {
                let [key, value] = [entry.map_entry_key_field(), entry.map_entry_value_field()]
                    .map(|part| type_name(part.field_descriptor_proto(), &part.kind()));
                self.line(&format!("map<{key}, {value}> {} {number};", field.name()));
            }
            _ => self.line(&format!(
                "{label}{} {} {number};",
                type_name(proto, &kind),
                field.name()
            )),
        }
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || !self.is_proto3 && field.oneof_index.is_none() => "optional ",
            Label::Optional => "",
        }
    }

    fn extension(&mut self, extension: &ExtensionDescriptor) {
        let (proto, settings) = (
            extension.field_descriptor_proto(),
            bracketed(&options(&extension.options())),
        );
        let (label, kind) = (self.label(proto), type_name(proto, &extension.kind()));
        self.block(
            &format!("extend .{}", extension.containing_message().full_name()),
            |this| {
                this.line(&format!(
                    "{label}{kind} {} = {}{settings};",
                    extension.name(),
                    extension.number()
                ));
            },
        );
    }

    fn symbols(&mut self, symbols: &EnumDescriptor) {
        self.block(&format!("enum {}", symbols.name()), |this| {
            this.options(&symbols.options());
            let mut values = Vec::from_iter(symbols.values());
            values.sort_by_key(|value| value.path().last().copied());
            for value in values {
                let settings = bracketed(&options(&value.options()));
                this.line(&format!("{} = {}{settings};", value.name(), value.number()));
            }
            for range in symbols.reserved_ranges() {
                this.line(&format!("reserved {} to {};", range.start(), range.end()));
            }
            symbols
                .reserved_names()
                .for_each(|name| this.line(&format!("reserved {name:?};")));
        });
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let part = |is_stream, message: MessageDescriptor| {
            format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
        };
        self.block(&format!("service {}", service.name()), |this| {
            this.options(&service.options());
            for method in service.methods() {
                let input = part(method.is_client_streaming(), method.input());
                let output = part(method.is_server_streaming(), method.output());
                this.block(&format!("rpc {}{input} returns {output}", method.name()), |this| {
                    this.options(&method.options());
                });
            }
        });
    }
}

fn type_name(field: &FieldDescriptorProto, kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(symbols) => format!(".{}", symbols.full_name()),
        _ => Type::as_str_name(&field.r#type())
            .trim_start_matches("TYPE_")
            .to_lowercase(),
    }
}

/// Each as `name = value`.
fn options(set: &DynamicMessage) -> Vec<String> {
    let own = set
        .fields()
        .map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let custom = set
        .extensions()
        .map(|(field, value)| (format!("({})", field.full_name()), field.kind(), value));
    let mut all = vec![];
    for (name, kind, value) in own.chain(custom) {
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        all.extend(
            values
                .iter()
                .map(|value| format!("{name} = {}", constant(value, &kind))),
        );
    }
    all
}

fn constant(value: &Value, kind: &Kind) -> String {
    let symbol = value
        .as_enum_number()
        .and_then(|number| kind.as_enum()?.get_value(number));
    match value {
        _ if let Some(symbol) = symbol => symbol.name().to_owned(),
        Value::F32(_) | Value::F64(_) => value.to_string().to_lowercase(),
        _ => value.to_string(),
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() {
        String::new()
    } else {
        format!(" [{}]", options.join(", "))
    }
}

/// The name that a field has in JSON unless it says otherwise.
fn camel_case(name: &str) -> String {
    let words = name.split('_').enumerate();
    let word = |(at, word): (usize, &str)| match word.split_at_checked(1) {
        Some((first, rest)) if at > 0 => first.to_uppercase() + rest,
        _ => word.to_owned(),
    };
    words.map(word).collect()
}
