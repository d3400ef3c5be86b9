//! A shop, and edits of it.

use serde::{Deserialize, Serialize};

use crate::typed::{Context, Data, Previous, QueryContext, Service, State, Table};

/// A buyer, the seats, whether the order has a code, and whether it is paid by card.
pub(crate) type Buy = (String, u32, bool, bool);

/// Declares a shop. Its query shows what the state means, whatever its types and names are.
macro_rules! shop {
    ($name:ident: most $most:literal, key $key:ty, $code:ident, [$($variant:ident),*] $card:ident,
     $total:ident $(, $added:ident)?) => {
        pub(crate) mod $name {
            use super::*;

            #[derive(Default, State)]
            pub(crate) struct Shop<const RULES: u32 = 1, const HAS_PREVIOUS: bool = false> {
                orders: Table<$key, Order>,
                $total: Vec<u32>,
            }

            #[derive(Serialize, Deserialize, Data)]
            struct Order {
                who: String,
                $code: Option<String>,
                payment: Payment,
                $(#[serde(default)] $added: u32,)?
            }

            #[derive(Serialize, Deserialize, Data)]
            enum Payment { $($variant),* }

            impl<const RULES: u32, const HAS_PREVIOUS: bool> Service for Shop<RULES, HAS_PREVIOUS> {
                type Command = Buy;
                type Query = ();
                type Answer = String;
                const RULES: u32 = RULES;

                fn execute(&mut self, _: &mut Context<'_, Self>, buy: Buy) -> String {
                    let (who, seats @ ..=$most, has_code, is_card) = buy else {
                        return "too many".into();
                    };
                    let id = (self.orders.len() + 1).to_string();
                    let $code = has_code.then(|| format!("code of {who}"));
                    let payment = if is_card { Payment::$card } else { Payment::Cash };
                    let order = Order { who, $code, payment, $($added: seats,)? };
                    self.orders.insert(id.parse().unwrap(), order);
                    self.$total.push(seats);
                    id
                }

                fn query(&self, _: &QueryContext<'_>, (): ()) -> String {
                    let line = |(id, it): (&$key, &Order)| {
                        let is_card = matches!(it.payment, Payment::$card);
                        format!("{id} {} {:?} {is_card}", it.who, it.$code)
                    };
                    let mut lines: Vec<_> = self.orders.iter().map(line).collect();
                    lines.sort();
                    format!("{lines:?} {:?}", self.$total)
                }

                fn previous() -> Option<Previous<Self>> {
                    HAS_PREVIOUS.then(Previous::new::<first::Shop>)
                }
            }
        }
    };
}

shop!(first: most 8, key u64, code, [Cash, Card] Card, seats);
shop!(stricter: most 4, key u64, code, [Cash, Card] Card, seats);
shop!(field_added: most 8, key u64, code, [Cash, Card] Card, seats, fee);
shop!(field_renamed: most 8, key u64, voucher, [Cash, Card] Card, seats);
shop!(state_field_renamed: most 8, key u64, code, [Cash, Card] Card, sold);
shop!(variant_renamed: most 8, key u64, code, [Cash, Credit] Credit, seats);
shop!(variants_reordered: most 8, key u64, code, [Card, Cash] Card, seats);
shop!(narrow_key: most 8, key u16, code, [Cash, Card] Card, seats);
shop!(text_key: most 8, key String, code, [Cash, Card] Card, seats);
