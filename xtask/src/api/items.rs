//! Reads rustdoc's JSON, and follows re-exports between crates to find every public path.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// The longest chain of aliases or of glob imports that is followed. Such imports may form a cycle.
const DEPTH_MAX: usize = 8;

/// Types, values and macros may have the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Namespace {
    Type,
    Value,
    Macro,
}

/// A path, or one part of a path.
pub(super) type Name = (Namespace, String);

/// The path at which an item is declared, which may be private. All crates know the item by it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin(pub(super) Name);

/// The JSON of one crate.
pub(super) struct Crate {
    root: Value,
    index: Map<String, Value>,
    origins: BTreeMap<String, Origin>,
}

impl Crate {
    pub(super) fn new(mut json: Value) -> Self {
        let mut take = |key: &str| match json[key].take() {
            Value::Object(map) => map,
            _ => Map::new(),
        };
        let (mut index, paths) = (take("index"), take("paths"));
        // Most entries repeat an `impl<T> Trait for T` for one type.
        index.retain(|_, it| it["crate_id"] == 0 && it["inner"]["impl"]["blanket_impl"].is_null());
        let origins = paths.into_iter().map(|(id, it)| {
            let namespace = match text(&it["kind"]) {
                "function" | "constant" | "static" => Namespace::Value,
                "macro" | "proc_derive" | "proc_attribute" => Namespace::Macro,
                _ => Namespace::Type,
            };
            let parts: Vec<&str> = list(&it["path"]).iter().map(text).collect();
            (id, Origin((namespace, parts.join("::"))))
        });
        Self { root: json["root"].take(), index, origins: origins.collect() }
    }

    pub(super) fn item(&self, id: &Value) -> Option<Item<'_>> {
        self.index.get(&id.to_string()).map(|json| Item { home: self, json })
    }

    pub(super) fn origin(&self, id: &Value) -> Option<&Origin> {
        self.origins.get(&id.to_string())
    }
}

/// An item, with the crate in which its ids are valid.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) home: &'a Crate,
    pub(super) json: &'a Value,
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// The kind, such as `struct`, and what rustdoc says about an item of this kind.
    pub(super) fn inner(self) -> (&'a str, &'a Value) {
        tagged(&self.json["inner"])
    }

    /// The items with these ids, without the private ones.
    pub(super) fn members(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        list(ids).iter().filter_map(|id| self.home.item(id))
    }
}

/// The crates of one tree.
pub(super) struct Crates {
    crates: Vec<Crate>,
    /// The index of the crate, and the id in it.
    declarations: BTreeMap<Origin, (usize, Value)>,
}

impl Crates {
    pub(super) fn new(crates: Vec<Crate>) -> Self {
        let mut declarations = BTreeMap::new();
        for (index, home) in crates.iter().enumerate() {
            let own = home.index.iter().filter_map(|(id, it)| Some((home.origins.get(id)?, it)));
            declarations
                .extend(own.map(|(origin, it)| (origin.clone(), (index, it["id"].clone()))));
        }
        Self { crates, declarations }
    }

    /// `None` for an item of a library.
    pub(super) fn find(&self, origin: &Origin) -> Option<Item<'_>> {
        self.declarations.get(origin).and_then(|(index, id)| self.crates[*index].item(id))
    }

    pub(super) fn impls(&self) -> impl Iterator<Item = Item<'_>> {
        let all = self
            .crates
            .iter()
            .flat_map(|home| home.index.values().map(move |json| Item { home, json }));
        all.filter(|it| it.inner().0 == "impl")
    }

    /// All public paths of each item.
    pub(super) fn paths(&self) -> BTreeMap<&Origin, Vec<String>> {
        let mut paths = BTreeMap::new();
        for root in self.crates.iter().filter_map(|it| it.origin(&it.root)) {
            self.visit(root, &root.0.1, &mut Vec::new(), &mut paths);
        }
        paths
    }

    fn visit<'a>(
        &'a self,
        origin: &'a Origin,
        path: &str,
        parents: &mut Vec<&'a Origin>,
        paths: &mut BTreeMap<&'a Origin, Vec<String>>,
    ) {
        paths.entry(origin).or_default().push(path.to_string());
        let module = self.find(origin).filter(|it| it.inner().0 == "module");
        if let Some(module) = module.filter(|_| !parents.contains(&origin)) {
            parents.push(origin);
            for ((_, name), child) in self.exports(module, 0) {
                self.visit(self.follow(child), &format!("{path}::{name}"), parents, paths);
            }
            parents.pop();
        }
    }

    /// What `use PARENT::*` imports from a module or an enum.
    fn exports<'a>(&'a self, parent: Item<'a>, depth: usize) -> BTreeMap<Name, &'a Origin> {
        let mut exports = BTreeMap::new();
        let (kind, inner) = parent.inner();
        for item in parent.members(&inner[if kind == "enum" { "variants" } else { "items" }]) {
            let (name, id) = match item.inner() {
                ("use", import) => (text(&import["name"]), &import["id"]),
                ("module", module) if module["is_stripped"] == true => continue,
                _ => (item.name(), &item.json["id"]),
            };
            let origin = item.home.origin(id);
            if item.json["inner"]["use"]["is_glob"] == true {
                // A private module has no origin.
                let source = item.home.item(id).or_else(|| self.find(origin?));
                let source = source.filter(|_| depth < DEPTH_MAX).into_iter();
                for (name, target) in source.flat_map(|it| self.exports(it, depth + 1)) {
                    exports.entry(name).or_insert(target);
                }
            } else if let Some(origin) = origin {
                exports.insert((origin.0.0, name.to_string()), origin);
            }
        }
        exports
    }

    /// The type for which `origin` is only another name, or else `origin`.
    pub(super) fn follow<'a>(&'a self, origin: &'a Origin) -> &'a Origin {
        let chain = std::iter::successors(Some(origin), |it| self.renamed(it));
        chain.take(DEPTH_MAX).last().unwrap_or(origin)
    }

    /// The target of `type Old<T> = New<T>`. Such an alias has no constructor of a tuple struct, so
    /// it cannot stand for one whose fields are public.
    fn renamed(&self, origin: &Origin) -> Option<&Origin> {
        let item = self.find(origin)?;
        let alias = &item.json["inner"]["type_alias"];
        let path = &alias["type"]["resolved_path"];
        let target = item.home.origin(&path["id"])?;
        let (kind, shape) = tagged(&self.find(target)?.json["inner"]["struct"]["kind"]);
        let has_constructor =
            kind == "unit" || (kind == "tuple" && !list(shape).contains(&Value::Null));
        let parameters = list(&alias["generics"]["params"]).iter().map(|it| &it["name"]);
        let arguments = list(&path["args"]["angle_bracketed"]["args"]).iter();
        let arguments =
            arguments.map(|it| it.get("lifetime").unwrap_or_else(|| &it["type"]["generic"]));
        (!has_constructor && parameters.eq(arguments)).then_some(target)
    }
}

/// The variant and the content of an enum in JSON: `"unit"` or `{"tuple": [1]}`.
pub(super) fn tagged(json: &Value) -> (&str, &Value) {
    let entry = json.as_object().and_then(|it| it.iter().next());
    entry.map_or_else(|| (text(json), &Value::Null), |(tag, content)| (tag, content))
}

pub(super) fn list(json: &Value) -> &[Value] {
    json.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}
