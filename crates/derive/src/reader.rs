//! Generates `Data::read_stored_value`. The module `data::reader` of the crate `typed` says why.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};

use crate::shape::{Field, Shape, Style, Variant};

pub(crate) fn function(shape: &Shape<'_>) -> Option<TokenStream> {
    if shape.is_opaque {
        return None;
    }
    let guard = (!shape.is_surely_derived()).then(|| {
        quote! {
            if !__derived::is_derived::<Self>() {
                return __input.parse();
            }
        }
    });
    let body = if shape.is_enum { variants(shape) } else { content(shape, &shape.variants[0]) };
    Some(quote! {
        fn read_stored_value(
            __input: ::coracle::typed::derived::Input<'_>,
        ) -> ::coracle::typed::derived::Read<Self> {
            use ::coracle::typed::derived::{self as __derived, Fallback as _};
            #guard
            #body
        }
    })
}

fn variants(shape: &Shape<'_>) -> TokenStream {
    let tagging = shape.tagging();
    let is_read =
        |it: &&Variant<'_>| !it.attributes.has("skip") && !it.attributes.has("skip_deserializing");
    let variants = shape.variants.iter().filter(is_read).map(|variant| {
        let names = variant.names.all.iter().filter(|_| !variant.is_untagged);
        let content = content(shape, variant);
        quote!(__derived::Variant { names: &[#(#names),*], read: |__input| { #content } })
    });
    quote!(__input.variant::<Self>(__derived::Tagging::#tagging, &[#(#variants),*]))
}

/// Reads a struct or a variant from `__input`.
fn content(shape: &Shape<'_>, variant: &Variant<'_>) -> TokenStream {
    let Variant { path, fields, style, .. } = variant;
    let values: Vec<_> = (0..fields.len()).map(|index| format_ident!("__value{index}")).collect();
    let tag = shape.attributes.text("tag").filter(|_| !shape.is_enum);
    let tag = tag.map_or_else(|| quote!(None), |tag| quote!(Some(#tag)));
    let count = fields.len();
    let opening = match style {
        Style::Unit => quote!(__input.unit()?;),
        Style::Newtype => quote!(),
        Style::Tuple => quote!(let mut __fields = __input.tuple(#count)?;),
        Style::Named => quote!(let mut __fields = __input.fields(::core::option::Option::#tag)?;),
    };
    let (mut named, mut flattened) = (Vec::new(), Vec::new());
    for (field, value) in fields.iter().zip(&values) {
        let (ty, names, read) = (field.ty, &field.names.all, reader(field));
        if *style == Style::Newtype {
            named.push(quote!(let #value: #ty = (#read)(__input)?;));
        } else if field.attributes.has("flatten") && !field.attributes.has_skip() {
            let encode = quote!(<__derived::Any<#ty>>::encode);
            flattened.push(quote!(let #value = __fields.flatten::<#ty>(#read, #encode)?;));
        } else {
            let key = match (style, flattened.is_empty()) {
                (Style::Tuple, _) => {
                    let index = &names[0];
                    quote!(Next(#index))
                }
                (_, true) => quote!(Named(&[#(#names),*])),
                (_, false) => quote!(NamedLast(&[#(#names),*])),
            };
            let take = take(shape, field, &quote!(__derived::Key::#key));
            named.push(quote!(let #value = #take?;));
        }
    }
    let is_closed = *style == Style::Named && shape.attributes.has("deny_unknown_fields");
    let closing = is_closed.then(|| quote!(__fields.close()?;));
    let members = fields.iter().map(|it| &it.member);
    quote! {
        #opening
        #(#named)*
        #(#flattened)*
        #closing
        ::core::result::Result::Ok(#path { #(#members: #values),* })
    }
}

/// Takes a field from `__fields`.
fn take(shape: &Shape<'_>, field: &Field<'_>, key: &TokenStream) -> TokenStream {
    let Field { attributes, member, ty, .. } = field;
    let is_unread = attributes.has("skip") || attributes.has("skip_deserializing");
    let skips = attributes.path("skip_serializing_if");
    let is_skipped = skips.as_ref().map_or_else(|| quote!(false), |it| quote!(#it(__value)));
    let (some, by_default) =
        (quote!(::core::option::Option::Some), quote!(<__derived::Any<#ty>>::by_default()));
    let default = if let Some(path) = attributes.path("default") {
        quote!(#some(#path()))
    } else if attributes.has("default") {
        by_default
    } else if let Some(path) = shape.attributes.path("default") {
        quote!(#some(#path().#member))
    } else if shape.attributes.has("default") {
        quote!(<__derived::Any<Self>>::by_default().map(|__all| __all.#member))
    } else if is_unread {
        by_default
    } else if skips.is_some() {
        quote!(#by_default.filter(|__value| #is_skipped))
    } else {
        quote!(::core::option::Option::None)
    };
    if is_unread {
        return quote!(__derived::Fields::unread::<#ty>(#default));
    }
    let read = reader(field);
    quote!(__fields.take::<#ty>(#key, #read, || #default, |__value| #is_skipped))
}

/// A function from an `Input` to the value of a field.
fn reader(Field { attributes, ty, is_trusted, .. }: &Field<'_>) -> TokenStream {
    let with = attributes.path("with").map(|module| quote!(#module::deserialize));
    match attributes.path("deserialize_with").map(|it| quote!(#it)).or(with) {
        Some(function) => quote! {
            |__input: __derived::Input<'_>| {
                __input.parse_with::<#ty>(|__from| #function(__from), |__from| #function(__from))
            }
        },
        None if *is_trusted => quote!(<__derived::Any<#ty>>::parse),
        None => quote!(<#ty as ::coracle::typed::Data>::read_stored_value),
    }
}
