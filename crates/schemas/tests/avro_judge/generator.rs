//! Random schemas, most of which are valid.

use dohle_schemas::json::Json;

use crate::random::Random;

pub(crate) type Members = Vec<(String, Json)>;

pub(crate) const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];
pub(crate) const NAMESPACES: [&str; 5] = ["", "shop", "shop.people", "other", "with-dash"];
/// Values of properties, and defaults that seldom fit.
pub(crate) const VALUES: &str = r#"[null, true, 0, -0, 7, 4294967296, 1.0, 1.50, 1e2, 2.5E-7, 12345678.9, "", "x",
    "1.5", "ü\n\u001f/\ud83d\ude00", [], [2, 1.10], {}, {"z": 1, "a": {"y": [{"c": 1, "b": 2}], "b": null}}]"#;
const LOGICAL_TYPES: &str = r#"[
    {"type": "int", "logicalType": "date"}, {"type": "long", "logicalType": "date"},
    {"type": "int", "logicalType": "time-millis"}, {"type": "long", "logicalType": "time-micros"},
    {"type": "long", "logicalType": "timestamp-millis"}, {"type": "long", "logicalType": "timestamp-micros"},
    {"type": "long", "logicalType": "local-timestamp-millis"}, {"type": "long", "logicalType": "timestamp-nanos"},
    {"type": "string", "logicalType": "uuid"}, {"type": "string", "avro.java.string": "String"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9}, {"type": "bytes", "logicalType": "decimal"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 0},
    {"type": "bytes", "logicalType": "decimal", "precision": 2, "scale": 3},
    {"type": "bytes", "logicalType": "decimal", "precision": "9"},
    {"type": "string", "logicalType": "decimal", "precision": 9}]"#;
const NUMBERS: &str = "[0, 1, -3, 1.0, 0.1, -0.0, 2.50, 1e3, 1e-5, 0.123456789, 16777217]";

pub(crate) fn member(name: &str, value: impl Into<Json>) -> (String, Json) {
    (name.to_owned(), value.into())
}

pub(crate) struct Generator {
    pub(crate) random: Random,
    /// The full names that a schema may use, with their definitions once these are complete.
    defined: Vec<(String, Option<Json>)>,
    name_count: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            random: Random(seed),
            defined: Vec::new(),
            name_count: 0,
        }
    }

    /// A named type. What is defined within it stays unknown, because the judge would print that a second time.
    pub(crate) fn reference(&mut self) -> Json {
        let known_count = self.defined.len();
        let json = self.named("", 1);
        self.defined.truncate(known_count + 1);
        json
    }

    pub(crate) fn root(&mut self) -> Json {
        if self.random.one_in(5) {
            self.any("", 3)
        } else {
            self.record("", 3)
        }
    }

    pub(crate) fn any(&mut self, namespace: &str, depth: usize) -> Json {
        match self.random.below(if depth == 0 { 6 } else { 13 }) {
            0..=2 => Json::from(*self.random.pick(&PRIMITIVES)),
            3 => {
                let primitive = *self.random.pick(&PRIMITIVES);
                self.object(vec![member("type", primitive)])
            }
            4 => {
                let logical = self.random.item(LOGICAL_TYPES);
                self.object(logical.as_object().expect("it is an object").to_vec())
            }
            5 => self.known_name(namespace),
            6 => {
                let (kind, attribute) = *self.random.pick(&[("array", "items"), ("map", "values")]);
                let inner = self.any(namespace, depth - 1);
                self.object(vec![member("type", kind), member(attribute, inner)])
            }
            7..=9 => self.union(namespace, depth - 1),
            _ => self.named(namespace, depth - 1),
        }
    }

    fn known_name(&mut self, namespace: &str) -> Json {
        if self.defined.is_empty() {
            return Json::from("string");
        }

        let full_name = self.random.pick(&self.defined).0.clone();
        let short = full_name
            .strip_prefix(&format!("{namespace}."))
            .filter(|it| !it.contains('.'));
        let name = match short {
            Some(short) if self.random.one_in(2) => short,
            _ => &full_name,
        };

        let is_wrapped = short.is_some() && self.random.one_in(8);
        if is_wrapped {
            self.object(vec![member("type", name)])
        } else {
            Json::from(name)
        }
    }

    fn union(&mut self, namespace: &str, depth: usize) -> Json {
        let mut branches = Vec::new();
        if self.random.one_in(2) {
            branches.push(Json::from("null"));
        }

        for _ in 0..self.random.below(4) {
            let known_count = self.defined.len();
            let branch = self.any(namespace, depth);
            let is_repeated = branches
                .iter()
                .any(|it| union_key(it) == union_key(&branch));
            let is_invalid = is_repeated || branch.as_array().is_some();
            if is_invalid && !self.random.one_in(30) {
                self.defined.truncate(known_count);
            } else {
                branches.push(branch);
            }
        }

        if branches.is_empty() && !self.random.one_in(30) {
            branches.push(Json::from("int"));
        }

        Json::Array(branches)
    }

    fn named(&mut self, enclosing: &str, depth: usize) -> Json {
        let place = self.defined.len();

        let mut members = match self.random.below(4) {
            0 => {
                let mut symbols =
                    ["A", "B", "C", "D"].map(Json::from)[..=self.random.below(4)].to_vec();
                self.random.shuffle(&mut symbols);

                let mut members = vec![
                    member("type", "enum"),
                    member("symbols", Json::Array(symbols)),
                ];
                if self.random.one_in(3) {
                    members.push(member("default", "A"));
                }

                members
            }
            1 => {
                let mut members = vec![
                    member("type", "fixed"),
                    member("size", self.random.item("[0, 1, 4, 16]")),
                ];

                if self.random.one_in(3) {
                    members.push(member("logicalType", "decimal"));
                    members.push(member("precision", self.random.item("[2, 3, 9, 10]")));
                }

                members
            }
            _ => return self.record(enclosing, depth),
        };

        self.name(&mut members, enclosing);
        self.complete(place, members)
    }

    fn record(&mut self, enclosing: &str, depth: usize) -> Json {
        let place = self.defined.len();

        let mut members = vec![member(
            "type",
            if self.random.one_in(20) {
                "error"
            } else {
                "record"
            },
        )];

        let namespace = self.name(&mut members, enclosing);
        let fields = (0..self.random.below(5))
            .map(|_| self.field(&namespace, depth))
            .collect();
        members.push(member("fields", Json::Array(fields)));

        self.complete(place, members)
    }

    fn complete(&mut self, place: usize, members: Members) -> Json {
        let json = self.object(members);
        self.defined[place].1 = Some(json.clone());
        json
    }

    pub(crate) fn fresh_name(&mut self) -> String {
        self.name_count += 1;
        format!(
            "{}{}",
            self.random.pick(&["a", "Name", "_", "größe"]),
            self.name_count
        )
    }

    /// Adds the attributes that name a type, and returns its namespace.
    fn name(&mut self, members: &mut Members, enclosing: &str) -> String {
        let name = self.fresh_name();
        let spelling = self.random.below(4);
        let namespace = if spelling < 2 {
            *self.random.pick(&NAMESPACES)
        } else {
            enclosing
        };

        if spelling == 0 {
            members.push(member("name", format!("{namespace}.{name}").as_str()));
            if self.random.one_in(3) {
                members.push(member("namespace", "ignored"));
            }
        } else {
            members.push(member("name", name.as_str()));
            if spelling == 1 {
                members.push(member("namespace", namespace));
            }
        }

        if self.random.one_in(5) {
            let aliases = self
                .random
                .item(r#"[[], ["Old"], ["Z", "shop.B", "A", "other.A", "Z"], ["int", "map"]]"#);
            members.push(member("aliases", aliases));
        }

        self.defined.push((
            format!("{namespace}.{name}")
                .trim_start_matches('.')
                .to_owned(),
            None,
        ));

        namespace.to_owned()
    }

    pub(crate) fn field(&mut self, namespace: &str, depth: usize) -> Json {
        let field_type = self.any(namespace, depth);
        let mut members = vec![member("name", self.fresh_name().as_str())];

        if self.random.one_in(2) {
            members.extend(self.default(&field_type).map(|it| member("default", it)));
        }

        if self.random.one_in(8) {
            members.push(member(
                "order",
                self.random.item(r#"["ascending", "descending", "IGNORE"]"#),
            ));
        }

        if self.random.one_in(8) {
            members.push(member(
                "aliases",
                self.random
                    .item(r#"[[], ["old"], ["z", "not valid", "b", "z"]]"#),
            ));
        }

        members.push(member("type", field_type));
        self.object(members)
    }

    /// A value of a type, unless that needs a record which is not complete.
    fn default(&mut self, json: &Json) -> Option<Json> {
        if let Json::Array(branches) = json {
            return self.default(branches.first()?);
        }

        Some(match json.get("type").unwrap_or(json).as_str()? {
            "null" => Json::Null,
            "boolean" => self.random.item("[true, false]"),
            "int" => self.random.item("[0, -0, -1, 2147483647]"),
            "long" => self.random.item("[0, 5, -9223372036854775808]"),
            "float" | "double" => self.random.item(NUMBERS),
            "bytes" | "fixed" => self.random.item(r#"["", "\u0000\u00ff", "abcd"]"#),
            "string" => self.random.item(r#"["", "text", "\"€\t"]"#),
            "enum" => self.random.item(r#"["A", "unknown"]"#),
            "array" => Json::Array(Vec::from_iter(self.default(json.get("items")?))),
            "map" => {
                let values = json.get("values")?;
                Json::Object(
                    ["z", "a"]
                        .iter()
                        .filter_map(|key| Some(member(key, self.default(values)?)))
                        .collect(),
                )
            }
            "record" | "error" => self.record_default(json.get("fields")?.as_array()?)?,
            name => {
                let is_meant =
                    |full_name: &str| full_name.rsplit('.').next() == name.rsplit('.').next();
                let definition = self
                    .defined
                    .iter()
                    .find(|(it, _)| is_meant(it))?
                    .1
                    .clone()?;

                self.default_without_names(&definition)?
            }
        })
    }

    /// A record may contain itself, so its name is not followed a second time.
    fn default_without_names(&mut self, definition: &Json) -> Option<Json> {
        let defined = std::mem::take(&mut self.defined);
        let value = self.default(definition);
        self.defined = defined;
        value
    }

    fn record_default(&mut self, fields: &[Json]) -> Option<Json> {
        let mut members = Vec::new();
        for field in fields {
            if field.get("default").is_none() || self.random.one_in(2) {
                members.push(member(
                    field.get("name")?.as_str()?,
                    self.default(field.get("type")?)?,
                ));
            }
        }

        self.random.shuffle(&mut members);
        Some(Json::Object(members))
    }

    /// An object with these attributes and some others, in any order.
    fn object(&mut self, mut members: Members) -> Json {
        if self.random.one_in(5) {
            members.push(member(
                "doc",
                self.random.item(r#"["", "Some \"words\".\n", 1, null]"#),
            ));
        }

        for name in ["zone", "connect.name", "Big", "ä"] {
            if self.random.one_in(12) {
                members.push(member(name, self.random.item(VALUES)));
            }
        }

        self.random.shuffle(&mut members);
        Json::Object(members)
    }
}

/// What two branches of a union must not share.
fn union_key(json: &Json) -> Option<&str> {
    json.get("name")
        .or(json.get("type"))
        .unwrap_or(json)
        .as_str()?
        .rsplit('.')
        .next()
}
