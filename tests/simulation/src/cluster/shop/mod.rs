//! A typed service that runs beside the main one, and what its customer sees (I-50 to I-54 in
//! docs/internals/invariants.md).
//!
//! Each command and each timer of the shop is a *step*. Answers and events name the step, and have
//! a digest of the whole state before and after it. The shop computes that digest from its values,
//! so the checks rely on no hash of the product.

mod customer;
mod journal;
mod program;
mod releases;
mod rules;
mod sales;

pub(super) use customer::{Customer, is_customer};
pub(super) use program::ShopService;
pub(super) use releases::Releases;
pub(super) use sales::Sales;
