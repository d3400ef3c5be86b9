//! Refuses a number, a text or a list where serde needs named fields: in a flattened field, and
//! as all that a variant with an internal tag has. serde compiles that, and fails for each value.

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote, quote_spanned};
use syn::spanned::Spanned as _;

use crate::shape::{Field, Shape, Style, Variant};

/// `Data::IS_BARE` of a struct that is encoded as its only field.
pub(crate) fn constant(shape: &Shape<'_>) -> Option<TokenStream> {
    let variant =
        shape.variants.first().filter(|it| !shape.is_enum && it.style == Style::Newtype)?;
    let ty = variant.fields.first().filter(|it| !shape.is_opaque && has_own_encoding(it))?.ty;
    Some(quote!(const IS_BARE: ::core::primitive::bool = <#ty as ::coracle::typed::Data>::IS_BARE;))
}

/// Items beside the `impl`, so they cannot name `Self` or its parameters.
pub(crate) fn checks(shape: &Shape<'_>) -> TokenStream {
    let is_internal =
        shape.is_enum && shape.attributes.has("tag") && !shape.attributes.has("content");
    let is_read = |it: &&Variant<'_>| !shape.is_opaque && !it.attributes.has_skip();
    let checks = shape.variants.iter().filter(is_read).flat_map(|variant| {
        let is_beside_tag = is_internal && variant.style == Style::Newtype && !variant.is_untagged;
        let needs_names = move |it: &&Field<'_>| is_beside_tag || it.attributes.has("flatten");
        variant.fields.iter().filter(needs_names).filter(|it| has_own_encoding(it))
    });
    let checks = checks.filter(|it| !it.ty.to_token_stream().to_string().contains("Self"));
    let text = "serde can neither write nor read a number, a text or a list beside an internal tag \
                or in a flattened field: put it into a named field that is not flattened";
    let check = |Field { ty, .. }: &Field<'_>| {
        quote_spanned! { ty.span() =>
            const _: () = ::core::assert!(!<#ty as ::coracle::typed::Data>::IS_BARE, #text);
        }
    };
    checks.map(check).collect()
}

fn has_own_encoding(field: &Field<'_>) -> bool {
    !field.is_trusted && field.attributes.are_all_in("rename alias default flatten bound")
}
