//! Runs a test with interfaces and host names of its own, so that no datagram leaves the test.
//!
//! This program starts itself again in new user, network and mount namespaces. That needs Linux,
//! `unshare` and `ip`, but no privileges.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use crate::TestContext;
use crate::addresses::NAMESPACE_TESTS;
use crate::driver_pair::text;
use crate::java::Java;

/// The first argument of the process in the namespaces.
pub(crate) const ARGUMENT: &str = "--in-namespace";

/// In the namespaces, this name has an IPv6 and an IPv4 address.
pub(crate) const DUAL_STACK_HOST: &str = "dual-stack";
/// In the namespaces, this name has only an IPv6 address.
pub(crate) const IPV6_HOST: &str = "only-ipv6";

const HOSTS: &str = "\
127.0.0.1 localhost
2001:db8::1 dual-stack only-ipv6
192.0.2.1 dual-stack
";

/// Creates the interface `one`, whose peer has no address. Without `addrgenmode none`, both would
/// get link-local addresses.
const INTERFACES: &str = "ip link set lo up \
    && ip link add one type veth peer name two \
    && ip link set one addrgenmode none && ip link set two addrgenmode none \
    && ip address add 192.0.2.1/24 dev one && ip address add 2001:db8::1/64 dev one nodad \
    && ip link set one up && ip link set two up";

/// The requirement of the tests that call [`enter`].
pub(crate) fn is_possible() -> Result<(), String> {
    let is_created = unshare(INTERFACES).output().is_ok_and(|output| output.status.success());
    is_created.then_some(()).ok_or_else(|| "this machine cannot create a network namespace".into())
}

/// Starts the current test again in new namespaces, and returns its result. In that process, this
/// function calls `body`.
pub(crate) fn enter(
    context: &TestContext,
    body: impl FnOnce() -> Result<String, String>,
) -> Result<String, String> {
    if std::env::args().nth(1).as_deref() == Some(ARGUMENT) {
        return body();
    }
    let hosts = context.work.join("hosts");
    std::fs::write(&hosts, HOSTS).map_err(text)?;
    let mut command =
        unshare(&format!("{INTERFACES} && mount --bind \"$HOSTS\" /etc/hosts && exec \"$@\""));
    command.arg(std::env::current_exe().map_err(text)?).arg(ARGUMENT);
    command.arg(&context.java.class_path).arg(&context.work);
    // With `RESOLV_MULTI`, the C library returns all addresses of a name in /etc/hosts.
    let output = command.env("HOSTS", hosts).env("RESOLV_MULTI", "on").output().map_err(text)?;
    let printed = String::from_utf8_lossy(&output.stdout).trim().to_string();
    if output.status.success() {
        return Ok(printed);
    }
    Err(format!("{printed} {}", String::from_utf8_lossy(&output.stderr)))
}

/// The `main` function in the namespaces. The arguments are the class path and the working
/// directory, which has the name of the test.
pub(crate) fn run(mut arguments: impl Iterator<Item = String>) -> ExitCode {
    let java = Java { class_path: arguments.next().unwrap_or_default(), is_later: false };
    let work = PathBuf::from(arguments.next().unwrap_or_default());
    let test = NAMESPACE_TESTS.iter().find(|test| work.ends_with(Path::new(test.name)));
    let test = test.ok_or_else(|| format!("{}: no test has this name", work.display()));
    let result = test.and_then(|test| (test.run)(&TestContext { java, work }));
    let (Ok(line) | Err(line)) = &result;
    println!("{line}");
    ExitCode::from(u8::from(result.is_err()))
}

/// A command that runs this shell script in new namespaces.
fn unshare(script: &str) -> Command {
    let mut command = Command::new("unshare");
    os::process::bind_to_parent(&mut command);
    command.args(["--map-root-user", "--net", "--mount", "sh", "-c", script, "sh"]);
    command
}
