//! What serde's attributes make of a type. Whatever is not understood here makes the type opaque:
//! serde alone reads it, and reports the errors in its attributes.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use quote::quote;
use syn::ext::IdentExt as _;
use syn::{Attribute, Data, DeriveInput, ExprPath, Fields, LitStr, Member, Type};

/// The attributes that leave the encoding to the fields, for a type, a variant and a field.
const OF_TYPES: &str = "rename rename_all rename_all_fields deny_unknown_fields tag content \
                        untagged bound default transparent crate expecting";
const OF_VARIANTS: &str = "rename alias rename_all skip skip_serializing skip_deserializing \
                           bound other untagged";
const OF_FIELDS: &str = "rename alias default flatten skip skip_serializing skip_deserializing \
                         skip_serializing_if serialize_with deserialize_with with bound";

pub(crate) struct Shape<'a> {
    pub(crate) attributes: Attributes,
    pub(crate) is_enum: bool,
    pub(crate) is_opaque: bool,
    /// A struct has one.
    pub(crate) variants: Vec<Variant<'a>>,
}

pub(crate) struct Variant<'a> {
    pub(crate) attributes: Attributes,
    /// `Self`, or `Self::Name`.
    pub(crate) path: TokenStream,
    pub(crate) names: Names,
    pub(crate) is_untagged: bool,
    pub(crate) style: Style,
    pub(crate) fields: Vec<Field<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Unit,
    /// Encoded as its only field.
    Newtype,
    Tuple,
    Named,
}

pub(crate) struct Field<'a> {
    pub(crate) attributes: Attributes,
    pub(crate) member: Member,
    pub(crate) names: Names,
    pub(crate) ty: &'a Type,
    pub(crate) is_trusted: bool,
}

pub(crate) struct Names {
    /// The name that is written, and then the others that are read.
    pub(crate) all: Vec<String>,
    /// Whether serde reads the name that it writes.
    is_symmetric: bool,
}

/// The items of all `#[serde(...)]` of something: each name with the tokens after it.
#[derive(Default)]
pub(crate) struct Attributes(Vec<(String, Vec<TokenTree>)>);

impl<'a> Shape<'a> {
    pub(crate) fn of(input: &'a DeriveInput) -> Self {
        let attributes = Attributes::of(&input.attrs);
        let variants = match &input.data {
            Data::Enum(body) => {
                body.variants.iter().map(|it| Variant::of_enum(it, &attributes)).collect()
            }
            Data::Struct(body) => vec![Variant::of_struct(&body.fields, &attributes)],
            Data::Union(_) => Vec::new(),
        };
        let is_opaque = !attributes.are_all_in(OF_TYPES)
            || variants.iter().any(Variant::is_opaque)
            || (attributes.has("transparent")
                && variants.iter().any(|it| it.style != Style::Newtype));
        Self { attributes, is_enum: matches!(input.data, Data::Enum(_)), is_opaque, variants }
    }

    /// A variant of `Tagging`.
    pub(crate) fn tagging(&self) -> TokenStream {
        match (self.attributes.text("tag"), self.attributes.text("content")) {
            (Some(tag), Some(content)) => quote!(Adjacent(#tag, #content)),
            (Some(tag), None) => quote!(Internal(#tag)),
            (None, _) => quote!(External),
        }
    }

    /// Whether serde's `Deserialize` has no visitor of its own, by which it could be recognised.
    /// A type with these attributes is taken to derive it.
    pub(crate) fn is_surely_derived(&self) -> bool {
        (self.is_enum && self.attributes.has("tag"))
            || self.attributes.has("transparent")
            || self.variants.iter().any(|it| it.is_untagged)
    }
}

impl<'a> Variant<'a> {
    fn of_struct(fields: &'a Fields, outer: &Attributes) -> Self {
        let is_transparent = outer.has("transparent") && fields.len() == 1;
        Self {
            attributes: Attributes::default(),
            path: quote!(Self),
            names: Names { all: Vec::new(), is_symmetric: true },
            is_untagged: false,
            style: if is_transparent { Style::Newtype } else { Style::of(fields) },
            fields: Field::all(fields, &outer.pair("rename_all")),
        }
    }

    fn of_enum(variant: &'a syn::Variant, outer: &Attributes) -> Self {
        let (attributes, name) = (Attributes::of(&variant.attrs), &variant.ident);
        let ([written, read], [all_written, all_read]) =
            (attributes.pair("rename_all"), outer.pair("rename_all_fields"));
        let rules = outer.pair("rename_all");
        Self {
            path: quote!(Self::#name),
            names: Names::of(&name.unraw().to_string(), &attributes, &rules, rename_variant),
            is_untagged: outer.has("untagged") || attributes.has("untagged"),
            style: Style::of(&variant.fields),
            fields: Field::all(&variant.fields, &[written.or(all_written), read.or(all_read)]),
            attributes,
        }
    }

    fn is_opaque(&self) -> bool {
        let is_opaque = |field: &Field<'_>| {
            !field.attributes.are_all_in(OF_FIELDS)
                || (self.style != Style::Named && field.attributes.has_skip())
        };
        !self.attributes.are_all_in(OF_VARIANTS) || self.fields.iter().any(is_opaque)
    }
}

impl Style {
    fn of(fields: &Fields) -> Self {
        match fields {
            Fields::Unit => Self::Unit,
            Fields::Unnamed(_) if fields.len() == 1 => Self::Newtype,
            Fields::Unnamed(_) => Self::Tuple,
            Fields::Named(_) => Self::Named,
        }
    }
}

impl<'a> Field<'a> {
    fn all(fields: &'a Fields, rules: &[Option<String>; 2]) -> Vec<Self> {
        let field = |(field, member): (&'a syn::Field, Member)| {
            let attributes = Attributes::of(&field.attrs);
            let name = match &member {
                Member::Named(name) => name.unraw().to_string(),
                Member::Unnamed(index) => index.index.to_string(),
            };
            let names = Names::of(&name, &attributes, rules, rename_field);
            let is_trusted = crate::words(field, "data").next().is_some();
            Self { attributes, member, names, ty: &field.ty, is_trusted }
        };
        fields.iter().zip(fields.members()).map(field).collect()
    }
}

impl Names {
    fn of(
        name: &str,
        attributes: &Attributes,
        rules: &[Option<String>; 2],
        rename: fn(&str, &str) -> String,
    ) -> Self {
        let own = attributes.pair("rename");
        let by_rule = |side: usize| rename(name, rules[side].as_deref().unwrap_or_default());
        let [written, read] = [0, 1].map(|it| own[it].clone().unwrap_or_else(|| by_rule(it)));
        let mut all: Vec<_> = attributes.texts("alias").map(|it| it.value()).collect();
        all.insert(0, read);
        let is_symmetric = all.contains(&written);
        all.retain(|it| *it != written);
        all.insert(0, written);
        Self { all, is_symmetric }
    }

    /// The names that serde reads.
    pub(crate) fn read(&self) -> &[String] {
        &self.all[usize::from(!self.is_symmetric)..]
    }

    /// Whether serde reads each written name as the field or variant that wrote it.
    pub(crate) fn are_distinct<'a>(all: impl Iterator<Item = &'a Self>) -> bool {
        let mut seen = std::collections::BTreeSet::new();
        all.into_iter().all(|it| it.is_symmetric && it.all.iter().all(|name| seen.insert(name)))
    }
}

impl Attributes {
    fn of(attributes: &[Attribute]) -> Self {
        let own = attributes.iter().filter(|it| it.path().is_ident("serde"));
        let lists = own.flat_map(|it| it.meta.require_list());
        Self(lists.flat_map(|it| Self::parse(it.tokens.clone()).0).collect())
    }

    fn parse(list: TokenStream) -> Self {
        // A `macro_rules!` wraps what it passes on in a group without delimiters.
        let unwrap = |token| match token {
            TokenTree::Group(it) if it.delimiter() == Delimiter::None => it.stream(),
            other => other.into(),
        };
        let tokens: Vec<_> = list.into_iter().flat_map(unwrap).collect();
        let items = tokens.split(|it| matches!(it, TokenTree::Punct(it) if it.as_char() == ','));
        let items = items.filter_map(<[_]>::split_first);
        Self(items.map(|(name, rest)| (name.to_string(), rest.to_vec())).collect())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.0 == name)
    }

    pub(crate) fn has_skip(&self) -> bool {
        ["skip", "skip_serializing", "skip_deserializing"].iter().any(|it| self.has(it))
    }

    /// `names` are separated by spaces.
    pub(crate) fn are_all_in(&self, names: &str) -> bool {
        self.0.iter().all(|(name, _)| names.split(' ').any(|it| it == name))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.texts(name).next().map(|it| it.value())
    }

    pub(crate) fn path(&self, name: &str) -> Option<ExprPath> {
        self.texts(name).next()?.parse().ok()
    }

    fn texts(&self, name: &str) -> impl Iterator<Item = LitStr> {
        let values = self.0.iter().filter(move |it| it.0 == name);
        values.filter_map(|(_, rest)| syn::parse2(rest.iter().skip(1).cloned().collect()).ok())
    }

    /// The values for writing and reading, of `name = ".."` or `name(serialize = "..", ..)`.
    fn pair(&self, name: &str) -> [Option<String>; 2] {
        let lists = self.0.iter().filter(|it| it.0 == name).flat_map(|(_, rest)| match &rest[..] {
            [TokenTree::Group(list)] => Self::parse(list.stream()).0,
            _ => Vec::new(),
        });
        let sides = Self(lists.collect());
        ["serialize", "deserialize"].map(|side| sides.text(side).or_else(|| self.text(name)))
    }
}

/// Applies a rule of `rename_all` to a name in `PascalCase`.
fn rename_variant(name: &str, rule: &str) -> String {
    let mut snake = String::new();
    for (index, letter) in name.char_indices() {
        snake.extend((index > 0 && letter.is_uppercase()).then_some('_'));
        snake.push(letter.to_ascii_lowercase());
    }
    match rule {
        "" | "PascalCase" => name.into(),
        "lowercase" => name.to_ascii_lowercase(),
        "UPPERCASE" => name.to_ascii_uppercase(),
        "camelCase" => with_first(name, char::to_ascii_lowercase),
        _ => rename_field(&snake, rule),
    }
}

/// Applies a rule of `rename_all` to a name in `snake_case`.
fn rename_field(name: &str, rule: &str) -> String {
    let pascal = || -> String {
        name.split('_').map(|it| with_first(it, char::to_ascii_uppercase)).collect()
    };
    match rule {
        "UPPERCASE" | "SCREAMING_SNAKE_CASE" => name.to_ascii_uppercase(),
        "PascalCase" => pascal(),
        "camelCase" => with_first(&pascal(), char::to_ascii_lowercase),
        "kebab-case" => name.replace('_', "-"),
        "SCREAMING-KEBAB-CASE" => name.to_ascii_uppercase().replace('_', "-"),
        _ => name.into(),
    }
}

fn with_first(word: &str, change: fn(&char) -> char) -> String {
    let mut letters = word.chars();
    letters.next().map(|it| change(&it)).into_iter().chain(letters).collect()
}
