//! Generates `Data::json_schema_of_type`: a table of variants and fields, of which the module
//! `state::schema` of the crate `typed` makes the schema.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote};

use crate::shape::{Field, Names, Shape, Style, Variant};

pub(crate) fn function(name: &str, shape: &Shape<'_>) -> Option<TokenStream> {
    // One schema describes what is read and what is written, so both need the same names.
    let are_distinct = |it: &Variant<'_>| Names::are_distinct(it.fields.iter().map(|it| &it.names));
    if shape.is_opaque
        || !shape.variants.iter().all(are_distinct)
        || !Names::are_distinct(shape.variants.iter().map(|it| &it.names))
    {
        return None;
    }
    let is_derived = match shape.is_surely_derived() {
        true => quote!(true),
        false => quote!(__derived::is_derived::<Self>()),
    };
    let (tagging, is_closed) = (shape.tagging(), shape.attributes.has("deny_unknown_fields"));
    let variants = shape.variants.iter().filter(|it| !it.attributes.has("skip"));
    let variants = variants.map(|it| variant(shape, it));
    Some(quote! {
        fn json_schema_of_type(
            __types: &mut ::coracle::typed::derived::Types,
        ) -> ::coracle::typed::derived::Schema {
            use ::coracle::typed::derived as __derived;
            __types.define::<Self>(&__derived::Layout {
                name: #name,
                is_derived: #is_derived,
                tagging: __derived::Tagging::#tagging,
                is_closed: #is_closed,
                variants: &[#(#variants),*],
            })
        }
    })
}

fn variant(shape: &Shape<'_>, variant: &Variant<'_>) -> TokenStream {
    let tag = match variant.names.all.first().filter(|_| !variant.is_untagged) {
        Some(name) => quote!(Some(#name)),
        None => quote!(None),
    };
    let style = match variant.style {
        Style::Unit => quote!(Unit),
        Style::Newtype => quote!(Newtype),
        Style::Tuple => quote!(Tuple),
        Style::Named => quote!(Named),
    };
    let fields = variant.fields.iter().filter(|it| !it.attributes.has("skip"));
    let fields = fields.map(|it| field(shape, it));
    quote!(__derived::VariantLayout {
        tag: ::core::option::Option::#tag,
        style: __derived::Style::#style,
        fields: &[#(#fields),*],
    })
}

fn field(
    shape: &Shape<'_>,
    Field { attributes, names, ty, is_trusted, .. }: &Field<'_>,
) -> TokenStream {
    let has_any = |names: &[&str]| names.iter().any(|it| attributes.has(it));
    let is_unknown = *is_trusted || has_any(&["with", "serialize_with", "deserialize_with"]);
    let schema = match is_unknown {
        true => quote!(__derived::Types::unknown),
        false => quote!(<#ty as ::coracle::typed::Data>::json_schema_of_type),
    };
    let is_optional = shape.attributes.has("default")
        || has_any(&["default", "skip_serializing_if"])
        || attributes.has_skip()
        || (is_unknown && ty.to_token_stream().to_string().contains("Option"));
    let (name, is_flattened) = (&names.all[0], attributes.has("flatten"));
    quote!(__derived::FieldLayout {
        name: #name,
        is_optional: #is_optional,
        is_flattened: #is_flattened,
        schema: #schema,
    })
}
