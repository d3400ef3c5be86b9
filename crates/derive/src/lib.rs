//! Layer 6 of ARCHITECTURE.md: the derive macros of `coracle::typed`. They list fields and
//! variants, and leave the work to the crate `typed`.

#![forbid(unsafe_code)]

mod bare;
mod disk_key;
mod parts;
mod reader;
mod schema;
mod shape;
mod walks;

use proc_macro2::{TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::spanned::Spanned as _;
use syn::{Data, DeriveInput, Error, ExprPath, Field, LitStr, Result, parse_quote};

/// Gives a struct snapshots in steps, a restore, a running hash and a description.
///
/// | attribute of a field | effect |
/// |---|---|
/// | `#[state(name = "old")]` | keeps this name in snapshots |
/// | `#[state(rebuild = Self::index)]` | stores nothing, and calls `index(&self)` after a restore |
#[proc_macro_derive(State, attributes(state))]
pub fn derive_state(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input).and_then(state).unwrap_or_else(Error::into_compile_error).into()
}

/// Checks that no field of a type depends on chance. `#[data(trusted)]` exempts a field whose type
/// is of another crate. It also follows serde's attributes, so that snapshots read tagged, untagged
/// and flattened values exactly.
#[proc_macro_derive(Data, attributes(data))]
pub fn derive_data(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input).and_then(data).unwrap_or_else(Error::into_compile_error).into()
}

/// Lets a type be a key on disk, in the order that `derive(Ord)` gives it.
#[proc_macro_derive(DiskKey)]
pub fn derive_disk_key(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    syn::parse(input).and_then(disk_key::derive).unwrap_or_else(Error::into_compile_error).into()
}

fn state(input: DeriveInput) -> Result<TokenStream> {
    let Data::Struct(body) = &input.data else {
        return Err(Error::new(input.ident.span(), "the state of a service is a struct"));
    };
    let mut generics = input.generics.clone();
    let (mut names, mut stored, mut rebuilt) = (Vec::new(), Vec::new(), Vec::new());
    let (mut unstored, mut visits) = (Vec::new(), Vec::new());
    for (field, member) in body.fields.iter().zip(body.fields.members()) {
        let (mut name, mut rebuild) = (quote!(#member).to_string(), None::<ExprPath>);
        for attribute in field.attrs.iter().filter(|it| it.path().is_ident("state")) {
            attribute.parse_nested_meta(|meta| {
                match meta.path.require_ident()?.to_string().as_str() {
                    "name" => name = meta.value()?.parse::<LitStr>()?.value(),
                    "rebuild" => rebuild = Some(meta.value()?.parse()?),
                    _ => return Err(meta.error("expected `name` or `rebuild`")),
                }
                Ok(())
            })?;
        }
        let access = quote_spanned! { field.ty.span() => ::coracle::typed::Field {
            name: #name,
            get: |state| &state.#member,
            get_mut: |state| &mut state.#member,
        }};
        if let Some(rebuild) = rebuild {
            unstored.push(access);
            let check = check_data(field);
            rebuilt.push(quote!(#check self.#member = #rebuild(self);));
        } else if names.contains(&name) {
            return Err(Error::new(field.span(), format!("two fields have the name {name}")));
        } else {
            visits.push(visit(stored.len(), field, &member));
            stored.push(access);
            names.push(name);
            // So a parameter can stand for any kind of table.
            let ty = &field.ty;
            if input.generics.type_params().any(|it| it.ident == quote!(#ty).to_string()) {
                let bound = parse_quote!(#ty: ::coracle::typed::Part<Self>);
                generics.make_where_clause().predicates.push(bound);
            }
        }
    }
    let (name, (parameters, arguments, bounds)) = (&input.ident, generics.split_for_impl());
    let schemas = [schema_method("event"), schema_method("report")];
    Ok(quote! {
        impl #parameters ::coracle::typed::State for #name #arguments #bounds {
            const FIELDS: &'static [::coracle::typed::Field<Self>] = &[#(#stored),*];
            const REBUILT: &'static [::coracle::typed::Field<Self>] = &[#(#unstored),*];
            fn visit_fields(&self, _visitor: &mut impl ::coracle::typed::derived::Visit<Self>) {
                #(#visits)*
            }
            fn rebuild_fields(&mut self) { #(#rebuilt)* }
            fn implements_reports() -> ::core::primitive::bool {
                use ::coracle::typed::derived::Fallback as _;
                <::coracle::typed::derived::Any<Self>>::has_reports()
            }
            fn check_kept_report(
                report: &[::core::primitive::u8],
                dropped: &[&::core::primitive::str],
            ) -> ::core::result::Result<(), ::coracle::typed::derived::Unfit> {
                use ::coracle::typed::derived::Fallback as _;
                <::coracle::typed::derived::Any<Self>>::check_report(report, dropped)
            }
            fn text_of_own_event(
                payload: &[::core::primitive::u8],
            ) -> ::core::option::Option<::std::string::String> {
                use ::coracle::typed::derived::Fallback as _;
                <::coracle::typed::derived::Any<Self>>::own_event_text(payload)
            }
            #(#schemas)*
        }
    })
}

/// The method that describes the events or reports of a state, if it has any.
fn schema_method(kind: &str) -> TokenStream {
    let method = quote::format_ident!("json_schema_of_{kind}s");
    let source = quote::format_ident!("{kind}_schema");
    quote! {
        fn #method(
            types: &mut ::coracle::typed::derived::Types,
        ) -> ::core::option::Option<::coracle::typed::derived::Schema> {
            use ::coracle::typed::derived::Fallback as _;
            <::coracle::typed::derived::Any<Self>>::#source(types)
        }
    }
}

/// An error points at the type of the field.
fn visit(index: usize, field: &Field, member: &syn::Member) -> TokenStream {
    let (visitor, state) = (quote!(_visitor), quote!(self));
    quote_spanned!(field.ty.span() => #visitor.visit(#index, &#state.#member);)
}

fn data(mut input: DeriveInput) -> Result<TokenStream> {
    let fields: Vec<_> = match &input.data {
        Data::Struct(body) => body.fields.iter().collect(),
        Data::Enum(body) => body.variants.iter().flat_map(|it| &it.fields).collect(),
        Data::Union(_) => return Err(Error::new(input.span(), "expected a struct or an enum")),
    };
    let mut checks = Vec::new();
    for field in fields {
        if let Some(word) = words(field, "data").find(|word| word != "trusted") {
            return Err(Error::new(word.span(), "expected `trusted`"));
        } else if words(field, "data").next().is_some() {
            continue;
        }
        let skips = ["skip", "skip_serializing", "skip_deserializing"];
        if let Some(word) = words(field, "serde").find(|word| skips.iter().any(|it| word == it)) {
            let text = "a member that starts from a snapshot would lack this field: store it, or \
                        move it to a field of the state with #[state(rebuild = ...)]";
            return Err(Error::new(word.span(), text));
        }
        checks.push(check_data(field));
    }
    let (functions, shape) = (functions(&input), shape::Shape::of(&input));
    let is_bare = bare::constant(&shape);
    let bare_checks = input.generics.params.is_empty().then(|| bare::checks(&shape));
    for parameter in input.generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(::coracle::typed::Data));
    }
    let (name, (parameters, arguments, bounds)) = (&input.ident, input.generics.split_for_impl());
    // As bounds, the checks would be circular for a recursive type.
    Ok(quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #parameters ::coracle::typed::Data for #name #arguments #bounds {
            fn check_fields() { #(#checks)* }
            #is_bare
            #functions
        }
        #bare_checks
    })
}

/// The hidden functions of `Data`, as far as the type allows them.
fn functions(input: &DeriveInput) -> TokenStream {
    let shape = shape::Shape::of(input);
    let reader = reader::function(&shape);
    let schema = schema::function(&input.ident.unraw().to_string(), &shape);
    // The fields of a packed struct cannot be borrowed.
    let representations = input.attrs.iter().filter(|it| it.path().is_ident("repr"));
    let mut lists = representations.flat_map(|it| it.meta.require_list());
    if lists.any(|it| it.tokens.to_string().contains("packed")) {
        return quote!(#reader #schema);
    }
    let (comparison, variants) = (walks::comparison(&shape), walks::untagged_variants(&shape));
    let (plainness, copy) = (walks::plainness(&shape), walks::copy(&shape));
    let parts = parts::function(&shape);
    quote!(#reader #schema #comparison #variants #plainness #copy #parts)
}

fn check_data(Field { ty, .. }: &Field) -> TokenStream {
    quote_spanned!(ty.span() => let _ = <#ty as ::coracle::typed::Data>::check_fields;)
}

fn words(field: &Field, attribute: &str) -> impl Iterator<Item = syn::Ident> {
    let attributes = field.attrs.iter().filter(move |it| it.path().is_ident(attribute));
    let tokens = attributes.flat_map(|it| it.meta.require_list()).flat_map(|it| it.tokens.clone());
    tokens.filter_map(|token| if let TokenTree::Ident(word) = token { Some(word) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declarations_that_would_lose_state_are_refused() {
        let parse = |text| syn::parse_str(text).unwrap();
        for (result, expected) in [
            (state(parse("struct S { a: u8, #[state(name = \"a\")] b: u8 }")), "two fields"),
            (state(parse("struct S { #[state(skip)] a: u8 }")), "`rebuild`"),
            (data(parse("enum E { A(#[serde(default, skip)] u8) }")), "would lack"),
        ] {
            assert!(result.unwrap_err().to_string().contains(expected));
        }
    }
}
