//! Generates `Data::part_of_value`, by which the crate `typed` finds unknown fields in a request.

use proc_macro2::{Ident, TokenStream};
use quote::quote;

use crate::shape::{Field, Shape, Style, Variant};
use crate::walks::bind;

pub(crate) fn function(shape: &Shape<'_>) -> Option<TokenStream> {
    if shape.is_opaque {
        return None;
    }
    let guard = (!shape.is_surely_derived()).then(|| {
        quote! {
            if !__derived::is_derived::<Self>() {
                return __derived::Found::Any;
            }
        }
    });
    let arms = shape.variants.iter().map(|variant| {
        let (pattern, values) = bind(variant, "value");
        let content = content(shape, variant, &values);
        if !shape.is_enum || variant.is_untagged {
            return quote!(#pattern => #content,);
        }
        let names = variant.names.read().iter().filter(|_| !variant.attributes.has("other"));
        let tagging = shape.tagging();
        quote! {
            #pattern => __step
                .around_content(__this, __derived::Tagging::#tagging, &[#(#names),*])
                .filter(|_| !__is_content)
                .unwrap_or_else(|| #content),
        }
    });
    Some(quote! {
        fn part_of_value<'__a>(
            __this: &'__a Self,
            __step: ::coracle::typed::derived::Step<'_>,
            __is_content: ::core::primitive::bool,
        ) -> ::coracle::typed::derived::Found<'__a> {
            use ::coracle::typed::derived as __derived;
            #guard
            match __this { #(#arms)* _ => __derived::Found::Any }
        }
    })
}

/// Takes `__step` within a struct or within the content of a variant.
fn content(shape: &Shape<'_>, variant: &Variant<'_>, values: &[Ident]) -> TokenStream {
    let is_read = |(it, _): &(&Field<'_>, _)| {
        !it.attributes.has("skip") && !it.attributes.has("skip_deserializing")
    };
    let fields = variant.fields.iter().zip(values).filter(is_read);
    match variant.style {
        Style::Unit => quote!(__step.in_unit()),
        Style::Newtype => within(&variant.fields[0], &values[0]),
        Style::Tuple => {
            let arms = fields.enumerate().map(|(index, (field, value))| {
                let found = found(field, value);
                quote!(__derived::Step::Index(#index) => #found,)
            });
            quote!(match __step { #(#arms)* _ => __derived::Found::Any })
        }
        Style::Named => {
            let (flattened, named): (Vec<_>, Vec<_>) =
                fields.partition(|it| it.0.attributes.has("flatten"));
            let arms = named.into_iter().map(|(field, value)| {
                let (names, found) = (field.names.read(), found(field, value));
                quote!(__derived::Step::Name(#(#names)|*) => #found,)
            });
            let tag = shape.attributes.text("tag").filter(|_| !shape.is_enum).into_iter();
            let flattened = flattened.into_iter().map(|(field, value)| within(field, value));
            quote!(match __step {
                #(#arms)*
                #(__derived::Step::Name(#tag) => __derived::Found::Tag,)*
                __derived::Step::Name(_) => __derived::Found::Unknown #(.or_else(|| #flattened))*,
                _ => __derived::Found::Any,
            })
        }
    }
}

fn is_opaque(field: &Field<'_>) -> bool {
    field.is_trusted || field.attributes.has("with") || field.attributes.has("deserialize_with")
}

fn found(field: &Field<'_>, value: &Ident) -> TokenStream {
    match is_opaque(field) {
        true => quote!(__derived::Found::Any),
        false => quote!(__derived::Found::Value(#value)),
    }
}

/// Takes `__step` within a field that has no level of its own in the encoding.
fn within(field @ Field { ty, .. }: &Field<'_>, value: &Ident) -> TokenStream {
    match is_opaque(field) {
        true => quote!(__derived::Found::Any),
        false => quote!(<#ty as ::coracle::typed::Data>::part_of_value(#value, __step, false)),
    }
}
