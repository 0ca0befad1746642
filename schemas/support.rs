//! Test support for the JSON Schemas in this folder. Tests include it with `#[path]`.
//!
//! The schemas are the source of the field references. This module checks them against the real parsers and renders
//! them as Markdown tables. `x-default` describes a default that is not a plain value, and `"not": {}` marks a field that
//! the parser recognizes but always rejects.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;

use portolan_topology::diagnostic::Diagnostics;
use regex::Regex;
use serde_json::{Map, Value, json};

/// A field name or enum value that no parser knows.
const UNKNOWN: &str = "?";

/// Returns the path of a file in the repository.
pub(crate) fn path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

/// Reads a file in the repository.
pub(crate) fn read(file: &str) -> String {
    std::fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Checks the part of a page between `<!-- generated: NAME -->` and `<!-- end -->`, or rewrites it if `UPDATE_DOCS` is set.
pub(crate) fn assert_section(file: &str, name: &str, expected: &str) {
    let (page, marker) = (read(file), format!("<!-- generated: {name} -->\n"));
    let (before, rest) = page.split_once(&marker).unwrap_or_else(|| panic!("{file} has no {marker}"));
    let (actual, after) = rest.split_once("<!-- end -->").expect("the section has an end marker");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path(file), format!("{before}{marker}{expected}<!-- end -->{after}"))
            .expect("the page is writable");
    } else {
        assert_eq!(actual, expected, "{file} is out of date; run this test with UPDATE_DOCS=1");
    }
}

/// A schema or subschema, with its `$ref` resolved.
#[derive(Clone)]
pub(crate) struct Schema<'a> {
    root: &'a Value,
    keywords: Map<String, Value>,
}

/// One step from a value to a value inside it.
#[derive(Clone)]
enum Step {
    Field(String),
    Item,
    Entry,
}

impl<'a> Schema<'a> {
    /// Returns the subschema of `root` at a JSON pointer. `""` is the root itself.
    pub(crate) fn at(root: &'a Value, pointer: &str) -> Self {
        Self::new(root, root.pointer(pointer).unwrap_or_else(|| panic!("the schema has no {pointer}")))
    }

    fn new(root: &'a Value, node: &Value) -> Self {
        let mut own = node.as_object().expect("a schema is an object").clone();
        let target = own.remove("$ref").map(|target| Self::at(root, &text(&target)[1..]));
        let mut keywords = target.map(|target| target.keywords).unwrap_or_default();
        keywords.extend(own);
        Self { root, keywords }
    }

    fn get(&self, keyword: &str) -> &Value {
        self.keywords.get(keyword).unwrap_or(&Value::Null)
    }

    fn child(&self, node: &Value) -> Option<Self> {
        node.is_object().then(|| Self::new(self.root, node))
    }

    fn requires(&self, field: &str) -> bool {
        list(self.get("required")).contains(&json!(field))
    }

    /// Returns the direct subschemas: required fields, then optional fields, each by name.
    fn children(&self) -> Vec<(Step, Self)> {
        let mut fields: Vec<_> = self.get("properties").as_object().into_iter().flatten().collect();
        fields.sort_by_key(|(name, _)| (!self.requires(name), *name));
        let fields = fields.into_iter().map(|(name, node)| (Step::Field(name.clone()), node));
        let all = fields.chain([(Step::Item, self.get("items")), (Step::Entry, self.get("additionalProperties"))]);
        all.filter_map(|(step, node)| Some((step, self.child(node)?))).collect()
    }

    /// Returns whether `value` is valid. Panics on a keyword that is not implemented here.
    pub(crate) fn accepts(&self, value: &Value) -> bool {
        let fits = |node: &Value, value: &Value| self.child(node).map_or(*node != false, |it| it.accepts(value));
        let fields = || value.as_object().into_iter().flatten();
        let (items, number) = (list(value), value.as_f64());
        let size = match value {
            Value::String(text) => text.chars().count(),
            _ => items.len() + fields().count(),
        };
        self.keywords.iter().all(|(keyword, rule)| match keyword.as_str() {
            "type" => match text(rule) {
                "object" => value.is_object(),
                "array" => value.is_array(),
                "string" => value.is_string(),
                "boolean" => value.is_boolean(),
                "number" => value.is_number(),
                "integer" => value.is_i64() || value.is_u64(),
                other => panic!("unsupported type {other}"),
            },
            "enum" => list(rule).contains(value),
            "pattern" => value.as_str().is_none_or(|it| is_match(text(rule), it)),
            "minimum" => number.is_none() || number >= rule.as_f64(),
            "exclusiveMinimum" => number.is_none() || number > rule.as_f64(),
            "maximum" => number.is_none() || number <= rule.as_f64(),
            "minLength" | "minItems" | "minProperties" => Some(size as u64) >= rule.as_u64(),
            "maxLength" | "maxItems" | "maxProperties" => Some(size as u64) <= rule.as_u64(),
            "uniqueItems" => items.iter().enumerate().all(|(i, item)| !items[..i].contains(item)),
            "items" => items.iter().all(|item| fits(rule, item)),
            "required" => !value.is_object() || list(rule).iter().all(|name| value.get(text(name)).is_some()),
            "properties" => fields().all(|(name, field)| fits(&rule[name], field)),
            "additionalProperties" => {
                fields().all(|(name, field)| self.get("properties").get(name).is_some() || fits(rule, field))
            }
            "propertyNames" => fields().all(|(name, _)| fits(rule, &json!(name))),
            "oneOf" => list(rule).iter().filter(|option| fits(option, value)).count() == 1,
            "not" => !fits(rule, value),
            "$schema" | "$defs" | "title" | "description" | "default" | "x-default" | "format" => true,
            other => panic!("unsupported keyword {other}"),
        })
    }

    /// Checks this schema against a parser, using valid sample documents that together set every field.
    ///
    /// Each value in a sample is removed or replaced in turn. Field names and enum values must equal those that the parser
    /// lists in its errors. The schema must accept whatever the parser accepts, both must agree at numeric limits, and an
    /// omitted field must parse like its `default`.
    pub(crate) fn assert_matches<T: PartialEq + Debug>(
        &self,
        samples: &[Value],
        parse: impl Fn(&str) -> Result<T, Diagnostics>,
    ) {
        let parse = |document: &Value| parse(&document.to_string());
        for sample in samples {
            assert!(self.accepts(sample), "the schema rejects {sample}");
            parse(sample).unwrap_or_else(|error| panic!("{error}"));
        }
        let probe = Probe { top: self, parse: &parse };
        probe.check(self, samples.iter().map(|sample| (sample, String::new())).collect(), "");
    }

    /// Renders a table of all fields.
    pub(crate) fn markdown(&self) -> String {
        let mut table = "| Field | Type | Default | Description |\n|---|---|---|---|\n".to_owned();
        self.rows("", &mut table);
        table
    }

    fn rows(&self, parent: &str, table: &mut String) {
        for (step, child) in self.children() {
            let name = step.below(parent);
            let default = match (&step, child.get("default"), child.get("x-default")) {
                (Step::Field(field), ..) if self.requires(field) => "required".to_owned(),
                (.., Value::String(described)) => described.clone(),
                (_, Value::Object(_), _) if child.get("properties").is_object() => "the defaults below".to_owned(),
                (_, Value::Null, _) => "none".to_owned(),
                (_, value, _) => code(value),
            };
            if !matches!(step, Step::Item) {
                let description =
                    child.get("description").as_str().unwrap_or_else(|| panic!("{name} has no description"));
                table.push_str(&format!("| `{name}` | {} | {default} | {description} |\n", child.type_name()));
            }
            child.rows(&name, table);
        }
    }

    fn type_name(&self) -> String {
        let name = self.get("title").as_str().or(self.get("type").as_str());
        let limits = (self.get("minimum"), self.get("maximum"), self.get("exclusiveMinimum"));
        match (name, limits) {
            _ if self.get("not").is_object() => "reserved".to_owned(),
            _ if self.get("enum").is_array() => list(self.get("enum")).iter().map(code).collect::<Vec<_>>().join(", "),
            (None, _) => "any".to_owned(),
            (Some("array"), _) => {
                let item = self.child(self.get("items")).expect("a list has an item type").type_name();
                format!("{}list of {item}", if self.get("minItems").is_null() { "" } else { "non-empty " })
            }
            (Some(name), (Value::Number(least), Value::Number(most), _)) => format!("{name}, {least} to {most}"),
            (Some(name), (Value::Number(least), ..)) => format!("{name}, at least {least}"),
            (Some(name), (.., Value::Number(bound))) => format!("{name}, more than {bound}"),
            (Some(name), _) => name.to_owned(),
        }
    }
}

impl Step {
    /// Returns the name of this step's value, such as `spec.regions[].name`.
    fn below(&self, parent: &str) -> String {
        match self {
            Self::Field(name) if parent.is_empty() => name.clone(),
            Self::Field(name) => format!("{parent}.{name}"),
            Self::Item => format!("{parent}[]"),
            Self::Entry => format!("{parent}.NAME"),
        }
    }
}

/// Compares a schema with a parser on variations of sample documents.
struct Probe<'a, T> {
    top: &'a Schema<'a>,
    parse: &'a dyn Fn(&Value) -> Result<T, Diagnostics>,
}

impl<T: PartialEq + Debug> Probe<'_, T> {
    /// Checks `schema` and its subschemas. `uses` has the samples that set it, each with a JSON pointer to the value.
    fn check(&self, schema: &Schema<'_>, uses: Vec<(&Value, String)>, name: &str) {
        assert!(!uses.is_empty(), "no sample sets `{name}`");
        for (sample, pointer) in &uses {
            self.check_value(schema, sample, pointer, name);
        }
        for (step, child) in schema.children() {
            let name = step.below(name);
            let mut inner = Vec::new();
            for (sample, pointer) in &uses {
                let value = sample.pointer(pointer).expect("the sample has the value");
                let key = match &step {
                    Step::Field(field) => {
                        self.check_field(schema, &child, field, sample, pointer);
                        Some(field.clone())
                    }
                    Step::Item => Some("0".to_owned()),
                    Step::Entry => value.as_object().and_then(|map| map.keys().next().cloned()),
                };
                let pointer = key.map(|key| format!("{pointer}/{key}"));
                inner.extend(pointer.filter(|it| sample.pointer(it).is_some()).map(|it| (*sample, it)));
            }
            if child.get("not").is_null() {
                self.check(&child, inner, &name);
            }
        }
    }

    /// Checks that a field is required, has a default or is reserved exactly if the schema says so.
    fn check_field(&self, parent: &Schema<'_>, schema: &Schema<'_>, field: &str, sample: &Value, pointer: &str) {
        let with = |value: Option<&Value>| {
            let mut document = sample.clone();
            let object = document.pointer_mut(pointer).and_then(Value::as_object_mut).expect("the parent is an object");
            object.remove(field);
            object.extend(value.map(|value| (field.to_owned(), value.clone())));
            self.parse(&document)
        };
        let omitted = with(None);
        let missing = omitted.as_ref().is_err_and(|error| error.to_string().contains(&format!("`{field}` is missing")));
        assert!(!missing || parent.requires(field), "the parser requires {pointer}/{field}");
        if let Some(default) = schema.keywords.get("default") {
            assert_eq!(omitted.ok(), with(Some(default)).ok(), "the default of {pointer}/{field}");
        }
        if schema.get("not").is_object() {
            assert!(with(Some(&json!("reserved"))).is_err(), "the parser accepts {pointer}/{field}");
        }
    }

    /// Checks the type, limits, field names and enum values of one value.
    fn check_value(&self, schema: &Schema<'_>, sample: &Value, pointer: &str, name: &str) {
        let with = |value: Value| {
            let mut document = sample.clone();
            *document.pointer_mut(pointer).expect("the sample has the value") = value;
            self.parse(&document)
        };
        for value in
            [json!(true), json!(1), json!(0.5), json!(""), json!("a"), json!("1h2m3s4ms"), json!([]), json!({})]
        {
            drop(with(value));
        }
        for (keyword, outside) in [("minimum", -1), ("maximum", 1), ("exclusiveMinimum", 1)] {
            for value in schema.get(keyword).as_i64().into_iter().flat_map(|limit| [limit, limit + outside]) {
                assert_eq!(with(json!(value)).is_ok(), schema.accepts(&json!(value)), "`{name}` = {value}");
            }
        }
        if let Some(values) = schema.get("enum").as_array().filter(|values| values.len() > 1) {
            let expected = values.iter().filter_map(Value::as_str).map(str::to_owned).collect();
            assert_eq!(alternatives(with(json!(UNKNOWN))), expected, "the values of `{name}`");
        }
        let mut object = sample.pointer(pointer).and_then(Value::as_object).cloned().unwrap_or_default();
        if !schema.get("additionalProperties").is_object() && schema.get("enum").is_null() {
            object.insert(UNKNOWN.to_owned(), json!(1));
            let expected = schema.get("properties").as_object().into_iter().flat_map(Map::keys).cloned().collect();
            assert_eq!(alternatives(with(object.into())), expected, "the fields of `{name}`");
        }
    }

    /// Parses a document, and checks that the schema accepts it if the parser does.
    fn parse(&self, document: &Value) -> Result<T, Diagnostics> {
        let parsed = (self.parse)(document);
        assert!(parsed.is_err() || self.top.accepts(document), "only the parser accepts {document}");
        parsed
    }
}

/// Returns the names that the parser expected in place of [`UNKNOWN`].
fn alternatives<T>(parsed: Result<T, Diagnostics>) -> BTreeSet<String> {
    let errors = parsed.as_ref().err().into_iter().flat_map(Diagnostics::iter);
    let unknown = errors.filter(|error| error.message.contains(&format!("`{UNKNOWN}`")));
    let names = unknown.filter_map(|error| error.expected.as_deref()).flat_map(|it| it.split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

/// Compiles each pattern only once, because compiling is slow in a debug build.
fn is_match(pattern: &str, text: &str) -> bool {
    thread_local!(static COMPILED: RefCell<BTreeMap<String, Regex>> = RefCell::default());
    COMPILED.with_borrow_mut(|all| {
        all.entry(pattern.to_owned()).or_insert_with(|| Regex::new(pattern).expect("a valid regex")).is_match(text)
    })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn code(value: &Value) -> String {
    format!("`{}`", value.as_str().filter(|text| !text.is_empty()).map_or_else(|| value.to_string(), str::to_owned))
}
