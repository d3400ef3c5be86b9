//! Writes `DiskKey` in the order of a derived `Ord`: the discriminant, and then each field.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Data, DeriveInput, Error, Fields, Result, parse_quote};

pub(crate) fn derive(mut input: DeriveInput) -> Result<TokenStream> {
    let arms = match &input.data {
        Data::Struct(body) => vec![arm(&quote!(Self), &quote!(()), &body.fields)],
        Data::Enum(body) => {
            let (mut base, mut offset) = (quote!(0), -1_i128);
            let arms = body.variants.iter().map(|variant| {
                offset += 1;
                if let Some((_, value)) = &variant.discriminant {
                    (base, offset) = (quote!(#value), 0);
                }
                let name = &variant.ident;
                arm(&quote!(Self::#name), &quote!(((#base) as i128 + #offset)), &variant.fields)
            });
            arms.collect()
        }
        Data::Union(_) => return Err(Error::new(input.ident.span(), "a union has no order")),
    };
    for parameter in input.generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(::coracle::typed::DiskKey));
    }
    let (name, (parameters, arguments, bounds)) = (&input.ident, input.generics.split_for_impl());
    Ok(quote! {
        impl #parameters ::coracle::typed::DiskKey for #name #arguments #bounds {
            fn write_key(&self, writer: &mut ::coracle::typed::KeyWriter) {
                match self { #(#arms)* }
            }
        }
    })
}

fn arm(path: &TokenStream, discriminant: &TokenStream, fields: &Fields) -> TokenStream {
    let members = fields.members();
    let names: Vec<_> = (0..fields.len()).map(|index| format_ident!("field_{index}")).collect();
    quote! {
        #path { #(#members: #names),* } => {
            ::coracle::typed::DiskKey::write_key(&#discriminant, writer);
            #(::coracle::typed::DiskKey::write_key(#names, writer);)*
        }
    }
}
