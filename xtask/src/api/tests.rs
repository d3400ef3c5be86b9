use super::*;

/// The API of a crate `upper`, which may use a crate `lower`.
fn api(test: &str, [lower, upper]: [&str; 2], earlier: Option<&Api>) -> Api {
    let name = format!("coracle-api-{}-{test}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("lower.rs"), lower).unwrap();
    fs::write(directory.join("upper.rs"), upper).unwrap();
    let run = |mut command: Command, words: &str| {
        command.current_dir(&directory).args(["--edition=2024", "--crate-type=lib"]);
        output(command.args(words.split(' '))).unwrap();
    };
    run(Command::new("rustc"), "lower.rs --emit=metadata");
    run(rustdoc(), "lower.rs -o .");
    run(rustdoc(), "upper.rs -o . --extern lower=liblower.rmeta");
    let crates = read(&directory).unwrap();
    fs::remove_dir_all(directory).unwrap();
    Api::of(&crates, earlier)
}

fn breaks(test: &str, before: [&str; 2], after: [&str; 2]) -> Vec<String> {
    let earlier = api(test, before, None);
    api(test, after, Some(&earlier)).breaks(&earlier).into_iter().map(|it| it.text).collect()
}

/// Each case has the source before and after a change, which get a module `mINDEX` of their own.
fn breaks_of_cases<'a>(test: &str, cases: impl Iterator<Item = [&'a str; 2]>) -> Vec<String> {
    let mut sources = [String::new(), String::new()];
    for (index, case) in cases.enumerate() {
        for (source, text) in sources.iter_mut().zip(case) {
            *source += &format!("pub mod m{index} {{ {text} }}\n");
        }
    }
    breaks(test, [&sources[0], ""], [&sources[1], ""])
}

/// The source before and after, and the report, in which `@` stands for the module.
const BREAKING: &[[&str; 3]] = &[
    ["pub fn f() {}", "", "the path @f is gone"],
    ["pub fn f() {}", "pub(crate) fn f() {}", "the path @f is gone"],
    ["pub mod a { pub struct S; }", "pub mod b { pub struct S; }", "the path @a::S is gone"],
    ["pub struct S; #[doc(hidden)] pub use S as Old;", "pub struct S;", "the path @Old is gone"],
    [
        "pub struct S; pub use S as Old;",
        "pub struct S; pub struct Old;",
        "the path @Old has changed",
    ],
    ["pub struct S(pub u8);", "pub struct N(pub u8); pub type S = N;", "the path @S has changed"],
    ["pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "the path @f has changed"],
    ["pub fn f() {}", "pub unsafe fn f() {}", "the path @f has changed"],
    ["pub fn f(_: impl Send) {}", "pub fn f(_: impl Sync) {}", "the path @f has changed"],
    ["pub fn f<A, B>(_: A) {}", "pub fn f<B, A>(_: A) {}", "the path @f has changed"],
    ["pub const fn f() {}", "pub fn f() {}", "the `const` of the path @f is gone"],
    ["pub const C: u8 = 1;", "pub const C: i8 = 1;", "the path @C has changed"],
    ["pub type A = Vec<u8>;", "pub type A = Vec<i8>;", "the declaration of @A has changed"],
    ["pub struct S { pub a: u8 }", "pub struct S { pub a: i8 }", "the field @S::a has changed"],
    ["pub struct S { pub a: u8 }", "pub struct S {}", "the field @S::a is gone"],
    ["pub struct S {}", "pub struct S { pub b: u8 }", "@S has the new field b"],
    ["pub struct S {}", "pub struct S { #[doc(hidden)] pub b: u8 }", "@S has the new field b"],
    ["pub struct S {}", "pub struct S { b: u8 }", "the exhaustive form of @S is gone"],
    ["pub struct S();", "pub struct S(u8);", "the exhaustive form of @S is gone"],
    ["pub enum E {}", "#[non_exhaustive] pub enum E {}", "the exhaustive form of @E is gone"],
    ["pub enum E { A }", "pub enum E { A, B }", "@E has the new variant B"],
    ["pub enum E { A, B }", "pub enum E { A }", "the variant @E::B is gone"],
    ["pub enum E { A = 1 }", "pub enum E { A = 2 }", "the variant @E::A has changed"],
    ["pub enum E { A {} }", "pub enum E { A { b: u8 } }", "@E::A has the new field b"],
    ["pub trait T {}", "pub trait T { fn f(&self); }", "@T has the new required member f"],
    ["pub trait T {}", "pub trait T { type A; }", "@T has the new required member A"],
    ["pub trait T { fn f() {} }", "pub trait T { fn f(); }", "@T has the new required member f"],
    ["pub trait T { fn f(); }", "pub trait T { fn f(_: u8); }", "the member @T::f has changed"],
    ["pub trait T {}", "pub trait T: Send {}", "the declaration of @T has changed"],
    ["pub trait T {}", "pub trait T { fn f() {} }", "the type dyn @T is gone"],
    ["pub struct S; impl S { pub fn f() {} }", "pub struct S;", "the member @S::f is gone"],
    [
        "pub struct S; impl S { pub fn f(&self) {} }",
        "pub struct S; impl S { pub fn f(&mut self) {} }",
        "the member @S::f has changed",
    ],
    [
        "#[derive(Clone)] pub struct S;",
        "pub struct S;",
        "the impl of core::clone::Clone for @S is gone",
    ],
    [
        "pub struct S(u8);",
        "pub struct S(*const u8);",
        "the impl of core::marker::Send for @S is gone",
    ],
];

const COMPATIBLE: &[[&str; 2]] = &[
    ["", "pub fn f() {} pub struct S;"],
    ["pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"],
    [
        "pub struct S<K>(pub K); impl<K: Ord> S<K> { pub fn f<V>(_: K, _: V) {} }",
        "pub struct S<T>(pub T); impl<T: Ord> S<T> { pub fn f<U>(_: T, _: U) {} }",
    ],
    ["pub fn f() {}", "#[doc(hidden)] pub fn f() {}"],
    ["pub struct S { a: u8 }", "#[derive(Clone)] pub struct S { c: i8, pub b: u8 }"],
    ["#[non_exhaustive] pub struct S {}", "#[non_exhaustive] pub struct S { pub b: u8 }"],
    ["#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"],
    ["pub trait T { fn f(); }", "pub trait T { fn f() {} fn g() {} }"],
    ["pub struct S; pub fn f(_: S) {}", "pub struct N; pub use N as S; pub fn f(_: N) {}"],
    [
        "pub struct S<T>(T); pub fn f(_: S<u8>) {}",
        "pub struct N<T>(T); pub type S<T> = N<T>; pub fn f(_: N<u8>) {}",
    ],
    [
        "pub struct S<'a>(&'a u8); impl S<'_> { pub fn f() {} }",
        "pub struct S<'a>(&'a u8); impl<'a> S<'a> { pub fn f() {} }",
    ],
    [
        "pub mod a { pub struct S; }",
        "pub mod b { pub struct S; } #[doc(hidden)] pub mod a { pub use super::b::*; }",
    ],
];

#[test]
fn each_kind_of_break_is_found() {
    let found = breaks_of_cases("breaking", BREAKING.iter().map(|it| [it[0], it[1]]));
    for (index, [_, _, report]) in BREAKING.iter().enumerate() {
        let report = report.replace('@', &format!("lower::m{index}::"));
        assert!(found.contains(&report), "{report} is not among {found:#?}");
    }
}

#[test]
fn additions_and_new_names_break_nothing() {
    assert_eq!(breaks_of_cases("compatible", COMPATIBLE.iter().copied()), [""; 0]);
}

#[test]
fn a_moved_module_needs_its_old_path_in_each_crate() {
    let module = "pub mod tail { pub struct Tail; impl Tail { pub fn new() -> Tail { Tail } } }";
    let before = [module, "pub use lower; pub fn read(_: lower::tail::Tail) {}"];
    let moved = format!("pub mod feed {{ {module} }}");
    let kept = format!("{moved} mod compat {{ #[doc(hidden)] pub use crate::feed::tail; }}");
    let kept = format!("{kept} #[doc(hidden)] pub use compat::*;");
    let upper = "#[doc(hidden)] pub use lower; pub fn read(_: lower::feed::tail::Tail) {}";
    assert_eq!(breaks("moved", before, [&kept, upper]), [""; 0]);
    let found = breaks("moved", before, [&moved, upper]);
    for path in ["lower::tail::Tail", "upper::lower::tail::Tail"] {
        assert!(found.contains(&format!("the path {path} is gone")), "{found:#?}");
    }
}

#[test]
fn an_item_may_move_to_a_lower_crate() {
    let items = "pub struct S { pub a: u8 } pub fn f(_: S) {}";
    assert_eq!(breaks("lowered", ["", items], [items, "pub use lower::{S, f};"]), [""; 0]);
}
