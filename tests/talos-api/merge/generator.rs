//! Generates random patches from Talos' types.

use std::collections::BTreeSet;

use ichor_machine_config::schema::{self, LEGACY, Shape, Type};
use rand::prelude::*;
use serde_json::{Map, Value, json};

/// A document kind, and the names that lead to a field.
pub type Path = Vec<&'static str>;

/// The path of every field that has no fields itself.
pub fn leaves(ty: &Type, path: &[&'static str]) -> Vec<Path> {
    if ty.children.is_empty() {
        return vec![path.to_vec()];
    }
    ty.children
        .iter()
        .flat_map(|child| leaves(child, &[path, &[child.name]].concat()))
        .collect()
}

pub struct Generator {
    pub random: StdRng,
    /// The chance of each field other than the requested one, and half of it that of a zero value.
    density: f64,
    /// Paths that are never generated.
    pub excluded: Vec<Path>,
    /// Makes values unique, because Talos appends an item that a list already has.
    counter: u32,
    filled: BTreeSet<Path>,
}

/// Talos resets some fields that a patch omits, and Ichor does not. Patches therefore always set them.
fn is_required(ty: &Type) -> bool {
    ty.is("resets")
        || (ty.shape == Shape::Struct && !ty.is("pointer") && ty.children.iter().any(is_required))
}

impl Generator {
    pub fn new(seed: u64, density: f64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            density,
            excluded: Vec::new(),
            counter: 0,
            filled: BTreeSet::new(),
        }
    }

    /// A document that sets `focus` and some fields around it.
    pub fn document(&mut self, focus: &[&'static str]) -> Value {
        let (kind, ty) = (focus[0], schema::newest_tested().child(focus[0]));
        let mut document = self.value(ty, &[kind], focus);
        if kind != LEGACY {
            (document["apiVersion"], document["kind"]) = (LEGACY.into(), kind.into());
        }
        // Talos rejects a patch that has nothing but a version.
        if document.get("version").is_some() {
            document["debug"] = false.into();
        }
        if ty.is("named") {
            document["name"] = kind.to_lowercase().into();
        }
        document
    }

    /// Makes `patch` delete something that `current` has, preferably on the way to `focus`.
    pub fn delete(&mut self, ty: &Type, patch: &mut Value, current: &Value, focus: &[&str]) {
        let descends = self.random.random_bool(0.8);
        match current {
            Value::Object(map) if descends => {
                let keys = map
                    .keys()
                    .filter(|key| ty.field(key).is_some() && *key != "name");
                let keys =
                    keys.filter(|key| focus.first().is_none_or(|next| next == key || *next == "*"));
                if let Some(key) = keys.choose(&mut self.random) {
                    let mut below = patch.get(key).cloned().unwrap_or_default();
                    self.delete(
                        ty.child(key),
                        &mut below,
                        &map[key],
                        focus.get(1..).unwrap_or_default(),
                    );
                    if !below.is_null() {
                        patch[key] = below;
                    }
                }
            }
            Value::Array(items) if descends && ty.element().shape == Shape::Struct => {
                let fields = items.iter().filter_map(Value::as_object).flatten();
                let selectors = fields.filter(|(key, value)| {
                    let field = ty.element().child(key);
                    field.shape == Shape::Text
                        && *value != ""
                        && matches!(field.flag("format"), None | Some("address" | "prefix"))
                });
                if let (Some((key, value)), Some(list)) =
                    (selectors.choose(&mut self.random), patch.as_array_mut())
                {
                    list.push(json!({key: value, "$patch": "delete"}));
                }
            }
            _ if ty.name.starts_with(char::is_uppercase) => patch["$patch"] = "delete".into(),
            _ => *patch = json!({"$patch": "delete"}),
        }
    }

    fn value(&mut self, ty: &Type, path: &[&'static str], focus: &[&'static str]) -> Value {
        let below = |name| [path, &[name]].concat();
        match ty.shape {
            Shape::Struct => {
                let density = if path[0] == LEGACY && path.len() < 3 {
                    self.density / 10.0
                } else {
                    self.density
                };
                let mut fields = Map::new();
                for child in &ty.children {
                    let path = below(child.name);
                    if (focus.starts_with(&path)
                        || is_required(child)
                        || self.random.random_bool(density))
                        && !self.excluded.contains(&path)
                    {
                        fields.insert(child.name.to_owned(), self.value(child, &path, focus));
                    }
                }
                fields.into()
            }
            Shape::Map if ty.children.is_empty() => self.untyped(2),
            Shape::Map => json!({self.key(): self.value(ty.element(), &below("*"), focus)}),
            Shape::List => {
                let mut items = Vec::new();
                for index in 0..self
                    .random
                    .random_range(u8::from(focus.starts_with(path))..3)
                {
                    let counter = self.counter;
                    let mut item = self.value(ty.element(), &below("*"), focus);
                    if let Some(keys) = ty.flag("keys") {
                        // Keys repeat across patches, but not within one.
                        let number = 1 + index + 2 * self.random.random_range(0..2_u8);
                        item.as_object_mut().unwrap().remove("interface");
                        match keys.split(',').choose(&mut self.random).unwrap() {
                            key @ "vlanId" => item[key] = number.into(),
                            key @ "deviceSelector" => {
                                item[key] = json!({"driver": format!("d{number}")});
                                if number == 1 {
                                    // Talos never merges such items, so each must be unique.
                                    item[key]["physical"] = true.into();
                                    item["mtu"] = self.next().into();
                                }
                            }
                            key => item[key] = format!("k{number}").into(),
                        }
                    }
                    if ty.is("keys") || self.counter > counter || self.filled.insert(path.to_vec())
                    {
                        items.push(item);
                    }
                }
                items.into()
            }
            _ if path == [LEGACY, "version"] => LEGACY.into(),
            _ => self.scalar(ty),
        }
    }

    fn key(&mut self) -> &'static str {
        ["a", "b.c"].choose(&mut self.random).unwrap()
    }

    fn next(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn untyped(&mut self, depth: u8) -> Value {
        let mut all = json!({
            "text": self.next().to_string(), "list": [self.next()], "switch": self.random.random::<bool>(),
            "number": self.random.random_range(0..3),
        });
        if depth > 0 {
            all["map"] = self.untyped(depth - 1);
        }
        all.as_object_mut()
            .unwrap()
            .retain(|key, _| key == "text" || self.random.random());
        all
    }

    fn scalar(&mut self, ty: &Type) -> Value {
        let is_zero = self.random.random_bool(self.density / 2.0);
        let format = ty.flag("format");
        match (ty.shape, format) {
            (Shape::Bool, _) => {
                return plain(
                    ["true", "false", "FALSE", "yes", "off"]
                        .choose(&mut self.random)
                        .unwrap(),
                );
            }
            (Shape::Int | Shape::Uint, _) if is_zero => return 0.into(),
            (Shape::Text | Shape::Argument, None) if is_zero => return "".into(),
            _ if ty.is("zero") && is_zero => return plain(ty.flag("zero").unwrap()),
            (_, Some("enum")) => return plain(ty.flag("example").or(ty.flag("zero")).unwrap()),
            _ => {}
        }
        let n = self.next();
        let small = if ty.flag("bits") == Some("8") {
            1 + n % 100
        } else {
            n
        };
        let numbers = [
            format!("{small}"),
            format!("{small:#x}"),
            format!("{small:#o}"),
            format!("0{small:o}"),
        ];
        let text = match (ty.shape, format) {
            (Shape::Port, _) if n.is_multiple_of(2) => format!("{n}-65000"),
            (Shape::Argument, _) if n.is_multiple_of(3) => return json!([n, "x"]),
            (Shape::Text, None) if n.is_multiple_of(2) => format!("t{n}"),
            (_, None) => return plain(numbers.choose(&mut self.random).unwrap()),
            (_, Some("address")) => format!("2001:db8::{n}"),
            (_, Some("prefix")) => format!("2001:db8::{n}/64"),
            (_, Some("endpoint")) => format!("192.0.2.1:{n}"),
            (_, Some("mac")) => format!("02:00:00:00:{:02}:{:02}", n / 100, n % 100),
            (_, Some("base64")) => format!("{n:08}"),
            (_, Some("size" | "bytes")) => format!("{n}GB"),
            (_, Some("duration")) => format!("{n}s"),
            (_, Some("url")) => format!("https://h{n}.example"),
            (_, Some("cel")) => format!("disk.size > {n}u"),
            (_, Some(other)) => panic!("no example for the format {other}"),
        };
        text.into()
    }
}

/// A scalar that [`text`] writes without quotes.
fn plain(text: &str) -> Value {
    format!("<{text}>").into()
}

pub fn text(document: &Value) -> String {
    format!("---\n{document}\n")
        .replace("\"<", " ")
        .replace(">\"", "")
}
