//! Runs the code of the tutorial and the recipes, and checks that the pages show that code.

// The sources are written for the root of a user's crate.
#![allow(unreachable_pub)]
#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

#[path = "../../../recipes/access.rs"]
mod access;
#[path = "../../../recipes/expiry.rs"]
mod expiry;
mod member;
#[path = "../../../recipes/other_system.rs"]
mod other_system;
mod pages;
mod recipes;
#[path = "../../../tutorial/service.rs"]
mod service;
#[path = "../../../tutorial/tests.rs"]
mod tutorial;
