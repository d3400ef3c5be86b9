//! Lists what a program can rely on in an API, and what a later API has changed of that.
//!
//! A type is known by one of its public paths, and keeps this name in the later API for as long as
//! the path leads to it. So a type that has moved does not change the signatures that name it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::items::{Crate, Crates, Item, Name, Namespace, Origin, list, tagged, text};

/// Traits that no program can name in a bound, or gains nothing by naming.
const IGNORED_TRAITS: [&str; 5] =
    ["Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// The public API of the crates of one tree.
#[derive(Default)]
pub(super) struct Api {
    names: BTreeSet<Name>,
    /// For each subject, such as `the field a::B::c`: its signatures, each with the item's name.
    facts: BTreeMap<String, BTreeMap<String, String>>,
    /// What a literal, a `match` or an `impl` has to list, for each item of which it must list all.
    complete_lists: BTreeMap<String, BTreeSet<String>>,
}

/// A change that can keep a program from compiling.
pub(super) struct Break {
    item: String,
    pub(super) text: String,
}

impl Break {
    /// Whether the change is of the item with this name, or of one of its members.
    pub(super) fn is_within(&self, name: &str) -> bool {
        self.item.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    }
}

impl Api {
    /// Items get the names that they have in `earlier`.
    pub(super) fn of(crates: &Crates, earlier: Option<&Self>) -> Self {
        let paths = crates.paths();
        let name = |Origin((namespace, origin)): &Origin, paths: &[String]| {
            let is_earlier = |path: &str| {
                earlier.is_some_and(|it| it.names.contains(&(*namespace, path.into())))
            };
            let is_at_home = |path: &str| path.split("::").next() == origin.split("::").next();
            let rank = |it: &&String| (!is_earlier(it), !is_at_home(it), it.len(), (*it).clone());
            paths.iter().min_by_key(rank).cloned().unwrap_or_default()
        };
        let names = paths.iter().map(|(origin, paths)| (*origin, name(origin, paths))).collect();
        let mut reader = Reader { crates, names, parameters: Vec::new(), api: Self::default() };
        paths.iter().for_each(|(origin, paths)| reader.read_item(origin, paths));
        crates.impls().for_each(|item| reader.within(item, |it| it.read_impl(item)));
        reader.api
    }

    /// The number of subjects.
    pub(super) fn len(&self) -> usize {
        self.facts.len()
    }

    pub(super) fn breaks(&self, earlier: &Self) -> Vec<Break> {
        let mut breaks = Vec::new();
        for (subject, signatures) in &earlier.facts {
            let present = self.facts.get(subject);
            let is_kept = |signature| present.is_some_and(|it| it.contains_key(signature));
            if let Some((_, item)) = signatures.iter().find(|it| !is_kept(it.0)) {
                let verb = if present.is_some() { "has changed" } else { "is gone" };
                breaks.push(Break { item: item.clone(), text: format!("{subject} {verb}") });
            }
        }
        for (item, members) in &earlier.complete_lists {
            let added = self.complete_lists.get(item).into_iter().flat_map(|it| it - members);
            let text = |member| format!("{item} has the new {member}");
            breaks.extend(added.map(|it| Break { item: item.clone(), text: text(it) }));
        }
        breaks
    }
}

struct Reader<'a> {
    crates: &'a Crates,
    names: BTreeMap<&'a Origin, String>,
    /// The names of the type parameters that are in scope. Signatures have their indexes instead.
    parameters: Vec<Value>,
    api: Api,
}

impl Reader<'_> {
    /// Calls `read` while the type parameters of `item` are in scope.
    fn within(&mut self, item: Item<'_>, read: impl FnOnce(&mut Self)) {
        let outer_count = self.parameters.len();
        let all = list(&item.inner().1["generics"]["params"]).iter();
        let types = all.filter(|it| it["kind"]["type"]["is_synthetic"] == false);
        self.parameters.extend(types.map(|it| it["name"].clone()));
        read(self);
        self.parameters.truncate(outer_count);
    }

    fn add(&mut self, item: &str, subject: String, signature: &Value) {
        self.api.facts.entry(subject).or_default().insert(signature.to_string(), item.to_string());
    }

    fn read_item(&mut self, origin: &Origin, paths: &[String]) {
        let (Origin((namespace, declared)), name) = (origin, self.names[origin].clone());
        self.api.names.insert((*namespace, name.clone()));
        let item = self.crates.find(origin);
        for path in paths {
            let subject = format!("the path {path}");
            match (item, namespace) {
                (None, _) => self.add(&name, subject, &json!(declared)),
                (Some(item), Namespace::Value) => self.read_value(&name, subject, item, &json!([])),
                (Some(_), Namespace::Macro) => self.add(&name, subject, &json!("macro")),
                (Some(item), Namespace::Type) => match item.inner().0 {
                    "module" => self.add(&name, subject, &json!("module")),
                    kind => self.add(&name, subject, &json!([kind, name])),
                },
            }
        }
        if let Some(item) = item.filter(|_| *namespace == Namespace::Type) {
            self.within(item, |it| it.read_type(&name, item));
        }
    }

    /// A function, a constant or an associated type. `header` is that of its `impl`.
    fn read_value(&mut self, name: &str, subject: String, item: Item<'_>, header: &Value) {
        let (kind, inner) = item.inner();
        let keys = ["sig", "generics", "type", "bounds", "is_mutable"];
        let mut parts = Vec::new();
        self.within(item, |it| parts.extend(keys.map(|key| it.normalize(item.home, &inner[key]))));
        let qualifiers = ["is_unsafe", "is_async", "abi"].map(|key| &inner["header"][key]);
        if inner["header"]["is_const"] == true {
            self.add(name, format!("the `const` of {subject}"), header);
        }
        self.add(name, subject, &json!([kind, parts, qualifiers, header]));
    }

    fn read_type(&mut self, name: &str, item: Item<'_>) {
        let (kind, inner) = item.inner();
        match kind {
            "struct" => self.read_fields(name, item),
            "enum" => self.read_variants(name, item),
            "trait" => self.read_trait(name, item),
            "type_alias" => {}
            _ => return,
        }
        let keys = ["generics", "bounds", "type", "is_unsafe"];
        let declaration = keys.map(|key| self.normalize(item.home, &inner[key]));
        self.add(name, format!("the declaration of {name}"), &json!(declaration));
    }

    /// The fields of a struct or of a variant.
    fn read_fields(&mut self, name: &str, item: Item<'_>) {
        let (shape, content) = tagged(&item.inner().1["kind"]);
        let ids = content.get("fields").unwrap_or(content);
        let mut fields = BTreeSet::new();
        for field in item.members(ids) {
            let signature = self.normalize(item.home, field.inner().1);
            self.add(name, format!("the field {name}::{}", field.name()), &signature);
            fields.insert(format!("field {}", field.name()));
        }
        if content["has_stripped_fields"] != true && fields.len() == list(ids).len() {
            self.add_complete_list(name, item, shape, fields);
        }
    }

    fn read_variants(&mut self, name: &str, item: Item<'_>) {
        let mut variants = BTreeSet::new();
        for variant in item.members(&item.inner().1["variants"]) {
            let path = format!("{name}::{}", variant.name());
            let number = &variant.inner().1["discriminant"]["value"];
            self.add(name, format!("the variant {path}"), number);
            self.read_fields(&path, variant);
            variants.insert(format!("variant {}", variant.name()));
        }
        self.add_complete_list(name, item, "enum", variants);
    }

    fn add_complete_list(
        &mut self,
        name: &str,
        item: Item<'_>,
        shape: &str,
        all: BTreeSet<String>,
    ) {
        if !item.json["attrs"].to_string().contains("non_exhaustive") {
            self.add(name, format!("the exhaustive form of {name}"), &json!(shape));
            self.api.complete_lists.insert(name.to_string(), all);
        }
    }

    fn read_trait(&mut self, name: &str, item: Item<'_>) {
        let mut required = BTreeSet::new();
        for member in item.members(&item.inner().1["items"]) {
            let has_default = match member.inner() {
                ("function", inner) => inner["has_body"] == true,
                ("assoc_const", inner) => !inner["value"].is_null(),
                (_, inner) => !inner["type"].is_null(),
            };
            if !has_default {
                required.insert(format!("required member {}", member.name()));
            }
            let subject = format!("the member {name}::{}", member.name());
            self.read_value(name, subject, member, &json!([]));
        }
        if item.inner().1["is_dyn_compatible"] == true {
            self.add(name, format!("the type dyn {name}"), &Value::Null);
        }
        self.api.complete_lists.insert(name.to_string(), required);
    }

    fn read_impl(&mut self, item: Item<'_>) {
        let inner = item.inner().1;
        let [of, target, generics] =
            ["trait", "for", "generics"].map(|key| self.normalize(item.home, &inner[key]));
        let type_name = target["resolved_path"]["name"].as_str().unwrap_or("a type").to_string();
        let trait_name = text(&of["name"]).to_string();
        let is_ignored = IGNORED_TRAITS.contains(&last_part(&trait_name));
        let is_public = !type_name.starts_with('?') && !trait_name.starts_with('?');
        if is_ignored || !is_public || inner["is_negative"] == true {
            return;
        }
        // The bounds of an automatic trait such as `Send` follow from private fields.
        let generics = if inner["is_synthetic"] == true { Value::Null } else { generics };
        let mut header = json!([of, target, generics]);
        remove_lifetimes(&mut header);
        for member in item.members(&inner["items"]) {
            let path = format!("{type_name}::{}", member.name());
            if trait_name.is_empty() {
                self.read_value(&path, format!("the member {path}"), member, &header);
            } else if member.inner().0 == "assoc_type" {
                self.read_value(&type_name, format!("{path} of {trait_name}"), member, &header);
            }
        }
        if !trait_name.is_empty() {
            self.add(&type_name, format!("the impl of {trait_name} for {type_name}"), &header);
        }
    }

    /// Replaces ids with names, and removes the names of arguments and type parameters.
    fn normalize(&self, home: &Crate, json: &Value) -> Value {
        match json {
            Value::Array(values) => values.iter().map(|it| self.normalize(home, it)).collect(),
            Value::Object(path) if path.contains_key("id") => {
                let name = self.name_of(home, json);
                json!({"name": name, "args": self.normalize(home, &json["args"])})
            }
            Value::Object(function) if function.contains_key("is_c_variadic") => {
                let inputs = list(&json["inputs"]);
                let types: Value = inputs.iter().map(|it| self.normalize(home, &it[1])).collect();
                let is_method = json["inputs"][0][0] == "self";
                json!([is_method, types, self.normalize(home, &json["output"])])
            }
            // The parameter behind an `impl Trait`, whose name is the text of the source.
            Value::Object(_) if json["kind"]["type"]["is_synthetic"] == true => Value::Null,
            Value::Object(map) => {
                let name_key = if map.contains_key("kind") { "name" } else { "generic" };
                let normalize = |key, value| match self.parameters.iter().position(|it| it == value)
                {
                    Some(index) if key == name_key => json!(index),
                    _ => self.normalize(home, value),
                };
                map.iter().map(|(key, it)| (key.clone(), normalize(key, it))).collect()
            }
            _ => json.clone(),
        }
    }

    /// The name of a type or trait. It begins with `?` if no public path leads to the item.
    fn name_of(&self, home: &Crate, path: &Value) -> String {
        let Some(origin) = home.origin(&path["id"]).map(|it| self.crates.follow(it)) else {
            return format!("?{}", last_part(text(&path["path"])));
        };
        match (self.crates.find(origin), self.names.get(origin)) {
            (None, _) => origin.0.1.clone(),
            (Some(_), Some(name)) => name.clone(),
            (Some(item), None) => format!("?{}", item.name()),
        }
    }
}

fn last_part(path: &str) -> &str {
    path.rsplit("::").next().unwrap_or(path)
}

/// Makes `impl<'a> View<'a>` equal to `impl View<'_>`, so that a method may move between them.
fn remove_lifetimes(json: &mut Value) {
    match json {
        Value::Array(values) => {
            let is_named = |it: &Value| it.get("lifetime").is_some_and(|name| name != "'static");
            values.retain(|it| !is_named(it) && !is_named(&it["kind"]));
            values.iter_mut().for_each(remove_lifetimes);
        }
        Value::Object(map) => map.values_mut().for_each(remove_lifetimes),
        _ => {}
    }
}
