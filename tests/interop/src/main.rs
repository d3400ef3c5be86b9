//! Layer 8 of ARCHITECTURE.md: interoperability tests with Aeron. Each interface has tests in which
//! Coracle uses Aeron, and tests in which Aeron uses Coracle.
//!
//! `cargo xtask check interop [--long] [--table] [--jar FILE] [NAME]` runs them. They need Java and
//! the Aeron jar; if these are missing, the run reports that, and no test counts as passed.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A test runner reports on its standard output.

mod addresses;
mod archive;
mod archive_session;
mod archive_tools;
mod backups;
mod c_programs;
mod channel_parameters;
mod cluster;
mod cluster_options;
mod cluster_session;
mod cluster_tools;
mod content;
mod coracle_side;
mod driver_pair;
mod echo;
mod encryption;
mod feedback;
mod java;
mod java_examples;
mod log;
mod member;
mod members;
mod mixed_clusters;
mod namespace;
mod older_release;
mod operations;
mod pacing;
mod peer;
mod probes;
mod recorded_streams;
mod replication;
mod restores;
mod snapshot_joins;
mod streams;
mod table;
mod transport;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use java::{Java, Unready};
use os::clock;
use runtime::Nanos;
use table::Cell;

/// What every test can use: Aeron, and a directory of its own.
struct TestContext {
    java: Java,
    /// Working directory of the test, removed afterwards.
    work: PathBuf,
}

/// A named test. Its function returns a summary, or the reason of the failure.
struct Test {
    name: &'static str,
    /// The cells of the table in tests/interop/README.md that this test covers.
    covers: &'static [Cell],
    /// Whether the test takes minutes. Such a test runs only with `--long`, or if an argument names
    /// it.
    is_long: bool,
    /// Whether the test uses what [`java::VERSION`] lacks. Such a test runs only with `--jar`.
    needs_later_aeron: bool,
    /// Fails, with the cause, if this machine lacks something that the test needs besides Java.
    requirement: fn() -> Result<(), String>,
    run: fn(&TestContext) -> Result<String, String>,
}

impl Test {
    const fn needs(self, requirement: fn() -> Result<(), String>) -> Self {
        Self { requirement, ..self }
    }

    const fn with_later_aeron(self) -> Self {
        Self { needs_later_aeron: true, ..self }
    }

    /// Reports a test that cannot run, which then has neither passed nor failed.
    fn can_run(&self, java: &Java) -> bool {
        let result = if self.needs_later_aeron && !java.is_later {
            Err(format!("Aeron {} lacks the feature: name a later jar with --jar", java::VERSION))
        } else {
            (self.requirement)()
        };
        result.inspect_err(|cause| println!("test {} ... not run: {cause}", self.name)).is_ok()
    }
}

/// Creates a test that also runs without `--long`.
const fn test(
    name: &'static str,
    covers: &'static [Cell],
    run: fn(&TestContext) -> Result<String, String>,
) -> Test {
    Test { name, covers, is_long: false, needs_later_aeron: false, requirement: || Ok(()), run }
}

/// Creates a test that takes minutes: see [`Test::is_long`].
const fn long(
    name: &'static str,
    covers: &'static [Cell],
    run: fn(&TestContext) -> Result<String, String>,
) -> Test {
    Test { is_long: true, ..test(name, covers, run) }
}

/// All tests.
fn all() -> impl Iterator<Item = &'static Test> {
    let transport = transport::TESTS.iter().chain(streams::TESTS);
    let transport = transport.chain(feedback::TESTS).chain(pacing::TESTS);
    let transport = transport.chain(channel_parameters::TESTS).chain(addresses::TESTS);
    let transport = transport.chain(addresses::NAMESPACE_TESTS);
    let archive = archive::TESTS.iter().chain(operations::TESTS).chain(replication::TESTS);
    let archive = archive.chain(archive_tools::TESTS);
    let archive = archive.chain(recorded_streams::TESTS);
    let cluster = cluster::TESTS.iter().chain(cluster_tools::TESTS).chain(mixed_clusters::TESTS);
    let cluster = cluster.chain(backups::TESTS).chain(restores::TESTS).chain(probes::TESTS);
    let cluster = cluster.chain(cluster_options::TESTS).chain(java_examples::TESTS);
    let cluster = cluster.chain(snapshot_joins::TESTS).chain(encryption::TESTS);
    transport.chain(archive).chain(cluster).chain(older_release::TESTS).chain(c_programs::TESTS)
}

/// Command line arguments.
#[derive(Default)]
struct Arguments {
    /// Whether to run long tests as well.
    is_long: bool,
    /// Whether to write the table in tests/interop/README.md. This runs all tests, also the long
    /// ones.
    writes_table: bool,
    /// The jar of a later release of Aeron, to use in place of [`java::VERSION`].
    jar: Option<PathBuf>,
    /// Parts of test names. If there are any, the program runs only the matching tests, also long
    /// ones.
    names: Vec<String>,
}

impl Arguments {
    fn parse(mut words: impl Iterator<Item = String>) -> Self {
        let mut arguments = Self::default();
        while let Some(word) = words.next() {
            match word.as_str() {
                "--long" => arguments.is_long = true,
                "--table" => arguments.writes_table = true,
                "--jar" => arguments.jar = Some(words.next().unwrap_or_default().into()),
                _ => arguments.names.push(word),
            }
        }
        arguments.is_long |= arguments.writes_table;
        arguments
    }

    fn includes(&self, test: &Test) -> bool {
        let is_named = self.names.iter().any(|part| test.name.contains(part.as_str()));
        if self.names.is_empty() { self.is_long || !test.is_long } else { is_named }
    }
}

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1).peekable();
    // Tests start this program again with this argument, as a process that runs parts of a node.
    if words.next_if(|first| first == member::ARGUMENT).is_some() {
        return member::run(words);
    }
    if words.next_if(|first| first == namespace::ARGUMENT).is_some() {
        return namespace::run(words);
    }
    let arguments = Arguments::parse(words);
    if arguments.writes_table && (!arguments.names.is_empty() || arguments.jar.is_some()) {
        println!("interop: --table runs all tests with Aeron {}: name nothing", java::VERSION);
        return ExitCode::FAILURE;
    }
    // The directories of drivers belong in shared memory, if the host has it.
    let memory = PathBuf::from("/dev/shm");
    let base = if memory.is_dir() { memory } else { std::env::temp_dir() };
    let work = base.join(format!("coracle-interop-{}", std::process::id()));
    let code = run(&arguments, &work);
    let _ = std::fs::remove_dir_all(&work);
    code
}

fn run(arguments: &Arguments, work: &Path) -> ExitCode {
    let mut tests: Vec<&Test> = all().filter(|test| arguments.includes(test)).collect();
    let java = match Java::prepare(work, arguments.jar.as_deref()) {
        Ok(java) => java,
        Err(Unready::Lacking(cause)) => {
            println!("interop: skipped, nothing was tested: {cause}");
            println!("0 passed, 0 failed, {} skipped", tests.len());
            // The code for a check that this machine cannot run.
            return ExitCode::from(77);
        }
        Err(Unready::Broken(cause)) => {
            println!("interop: FAILED, nothing was tested: {cause}");
            return ExitCode::FAILURE;
        }
    };
    let selected = tests.len();
    tests.retain(|test| test.can_run(&java));
    let started = clock::now().mono;
    let mut passed = Vec::new();
    for test in &tests {
        let context = TestContext { java: java.clone(), work: work.join(test.name) };
        let began = clock::now().mono;
        let result = std::fs::create_dir_all(&context.work)
            .map_err(|error| error.to_string())
            .and_then(|()| (test.run)(&context));
        let took = seconds(clock::now().mono - began);
        let name = test.name;
        match result {
            Ok(summary) => {
                passed.push(*test);
                println!("test {name} ... ok in {took}: {summary}");
            }
            Err(reason) => println!("test {name} ... FAILED in {took}: {reason}"),
        }
        let _ = std::io::stdout().flush();
        let _ = std::fs::remove_dir_all(&context.work);
    }
    let failed = tests.len() - passed.len();
    let took = seconds(clock::now().mono - started);
    let skipped = selected - tests.len();
    println!("{} passed, {failed} failed, {skipped} skipped in {took}", passed.len());
    let not_run = all().filter(|test| !arguments.includes(test)).count();
    if not_run > 0 && arguments.names.is_empty() {
        println!("{not_run} long tests were not run: run them with --long");
    }
    if arguments.writes_table
        && let Err(cause) = table::write(&passed)
    {
        println!("interop: cannot write the table: {cause}");
        return ExitCode::FAILURE;
    }
    ExitCode::from(u8::from(failed > 0))
}

fn seconds(span: Nanos) -> String {
    let tenths = span.as_millis() / 100;
    format!("{}.{} s", tenths / 10, tenths % 10)
}
