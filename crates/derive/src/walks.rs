//! Generates the functions of `Data` that visit the fields of a value.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};

use crate::shape::{Field, Names, Shape, Style, Variant};

pub(crate) fn comparison(shape: &Shape<'_>) -> TokenStream {
    let arms = shape.variants.iter().map(|variant| {
        let ((one, ones), (other, others)) = (bind(variant, "one"), bind(variant, "other"));
        let tests = variant.fields.iter().zip(ones).zip(others).map(|((field, one), other)| {
            let Field { attributes, ty, is_trusted, .. } = field;
            // Without these attributes, the hash of the whole value covers a trusted field.
            let is_hidden = ["with", "serialize_with", "skip_serializing_if", "flatten"];
            if !is_trusted {
                quote!(&& <#ty as ::coracle::typed::Data>::is_same_value(#one, #other))
            } else if is_hidden.iter().any(|it| attributes.has(it)) && !attributes.has_skip() {
                quote!(&& <::coracle::typed::derived::Any<#ty>>::is_same(#one, #other))
            } else {
                quote!()
            }
        });
        let whole = variant
            .fields
            .iter()
            .any(|it| it.is_trusted)
            .then(|| quote!(&&<::coracle::typed::derived::Any<Self>>::is_same(__one, __other)));
        quote!((#one, #other) => true #(#tests)* #whole,)
    });
    quote! {
        fn is_same_value(__one: &Self, __other: &Self) -> ::core::primitive::bool {
            use ::coracle::typed::derived::Fallback as _;
            match (__one, __other) { #(#arms)* _ => false }
        }
    }
}

/// Copies field by field, so that a type needs no `Clone`.
pub(crate) fn copy(shape: &Shape<'_>) -> TokenStream {
    let arms = shape.variants.iter().map(|variant| {
        let ((pattern, values), path) = (bind(variant, "value"), &variant.path);
        let fields = variant.fields.iter().zip(values).map(|(field, value)| {
            let Field { member, ty, is_trusted, .. } = field;
            if !is_trusted {
                return quote!(#member: <#ty as ::coracle::typed::Data>::copy_of_value(#value)?);
            }
            quote!(#member: match <::coracle::typed::derived::Any<#ty>>::copy(#value) {
                ::core::option::Option::Some(__copy) => __copy,
                _ => return ::coracle::typed::derived::copy_by_encoding(__this),
            })
        });
        quote!(#pattern => ::core::option::Option::Some(#path { #(#fields),* }),)
    });
    quote! {
        #[inline]
        #[allow(unreachable_code, clippy::init_numbered_fields)]
        fn copy_of_value(__this: &Self) -> ::core::option::Option<Self> {
            use ::coracle::typed::derived::Fallback as _;
            match __this { #(#arms)* _ => ::core::option::Option::None }
        }
    }
}

pub(crate) fn untagged_variants(shape: &Shape<'_>) -> TokenStream {
    let has_own = shape.variants.iter().any(|it| it.is_untagged);
    let fields = shape.variants.iter().flat_map(|it| &it.fields);
    let types = fields.filter(|it| !it.is_trusted).map(|it| it.ty);
    let arms = shape.variants.iter().map(|variant| {
        let (pattern, values) = bind(variant, "value");
        let name = variant.names.all.first().filter(|_| variant.is_untagged).into_iter();
        let fields = variant.fields.iter().zip(values).filter(|it| !it.0.is_trusted);
        let calls = fields.map(|(Field { ty, .. }, value)| {
            quote!(<#ty as ::coracle::typed::Data>::add_untagged_variants(#value, __variants);)
        });
        quote!(#pattern => { #(__variants.add(#name);)* #(#calls)* })
    });
    quote! {
        #[inline]
        fn may_have_untagged_variants(__levels: ::core::primitive::u8) -> ::core::primitive::bool {
            #has_own #(|| <#types as ::coracle::typed::Data>::may_have_untagged_variants(__levels))*
        }

        #[inline]
        fn add_untagged_variants(
            __this: &Self,
            __variants: &mut ::coracle::typed::derived::Variants,
        ) {
            match __this { #(#arms)* _ => {} }
        }
    }
}

/// Proves only what is simple to prove. `emit` decodes all other events.
pub(crate) fn plainness(shape: &Shape<'_>) -> Option<TokenStream> {
    let is_tagged = shape.attributes.has("tag");
    let is_simple = !shape.is_opaque
        && !shape.attributes.has("content")
        && (shape.is_enum || !is_tagged)
        && !shape.variants.iter().any(|it| it.is_untagged || it.attributes.has_skip())
        && Names::are_distinct(shape.variants.iter().map(|it| &it.names));
    if !is_simple {
        return None;
    }
    let place = match shape.variants.first().map(|it| it.style) {
        Some(Style::Newtype) if !shape.is_enum => quote!(::core::option::Option::Some(__place)),
        _ if is_tagged => quote!(__place.buffered()),
        _ => quote!(__place.nested()),
    };
    let arms = shape.variants.iter().filter_map(|variant| {
        let is_simple = match variant.style {
            Style::Unit => shape.is_enum,
            Style::Newtype => !is_tagged,
            Style::Tuple => !variant.fields.is_empty(),
            Style::Named => Names::are_distinct(variant.fields.iter().map(|it| &it.names)),
        };
        let (pattern, values) = bind(variant, "value");
        let tests = variant.fields.iter().zip(values);
        let tests = tests.map(|(field, value)| is_plain(shape, variant, field, &value));
        let tests = tests.collect::<Option<Vec<_>>>().filter(|_| is_simple)?;
        Some(quote!(#pattern => true #(&& #tests)*,))
    });
    let guard = (!shape.is_surely_derived())
        .then(|| quote!(::coracle::typed::derived::is_derived::<Self>() &&));
    Some(quote! {
        #[inline]
        fn is_plain_in_event(
            __this: &Self,
            __place: ::coracle::typed::derived::Place,
        ) -> ::core::primitive::bool {
            #guard #place.is_some_and(|__place| match __this { #(#arms)* _ => false })
        }
    })
}

/// The condition under which a field is plain; `None` if it never is.
fn is_plain(
    shape: &Shape<'_>,
    variant: &Variant<'_>,
    Field { attributes, ty, is_trusted, .. }: &Field<'_>,
    value: &Ident,
) -> Option<TokenStream> {
    if *is_trusted || !attributes.are_all_in("rename alias default bound skip_serializing_if") {
        return None;
    }
    let test = quote!(<#ty as ::coracle::typed::Data>::is_plain_in_event(#value, __place));
    let Some(skips) = attributes.path("skip_serializing_if") else { return Some(test) };
    // serde reads a missing option as `None`.
    let comes_back = variant.style == Style::Named
        && attributes.text("skip_serializing_if").is_some_and(|it| it == "Option::is_none")
        && attributes.text("default").is_none()
        && !shape.attributes.has("default");
    Some(if comes_back { test } else { quote!(!#skips(#value) && #test) })
}

/// A pattern for a variant, and the names that it gives the fields.
pub(crate) fn bind(
    Variant { path, fields, .. }: &Variant<'_>,
    prefix: &str,
) -> (TokenStream, Vec<Ident>) {
    let values: Vec<_> = (0..fields.len()).map(|it| format_ident!("__{prefix}{it}")).collect();
    let members = fields.iter().map(|it| &it.member);
    (quote!(#path { #(#members: #values),* }), values)
}
