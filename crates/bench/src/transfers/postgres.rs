//! The ledger in PostgreSQL: a primary that waits for one of two standbys, and `pgbench`.
//!
//! The servers have no password, so they listen only on sockets in a private directory.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use hdrhistogram::Histogram;
use runtime::Nanos;

use super::ledger::{AMOUNT, OVERDRAFT};
use super::{Load, RIVAL_WARM_UP, output};
use crate::cpu::{self, Sample};
use crate::pairs::BenchConfig;
use crate::report::Run;
use crate::{Failure, latency};

const START_TIMEOUT: Nanos = Nanos::from_secs(120);
/// The user and group `nobody`, as which root runs the servers. They refuse to run as root.
const NOBODY: u32 = 65_534;
const SETTINGS: &str = "
listen_addresses = ''
max_connections = 2100
shared_buffers = 1GB
max_wal_size = 4GB
jit = off
synchronous_standby_names = 'ANY 1 (*)'
";

/// Dropping this ends the servers, and removes their files.
struct Servers<'a> {
    programs: &'a Path,
    directory: PathBuf,
    is_root: bool,
    children: Vec<Child>,
}

/// Measures one run on new servers.
pub(super) fn measure(
    config: &BenchConfig,
    load: &Load,
    accounts: u32,
    programs: &Path,
) -> Result<Run, Failure> {
    let servers = Servers::start(programs, config.disk.join("postgres"))?;
    servers.create_ledger(accounts)?;
    let warm_up = config.warm_up.unwrap_or(RIVAL_WARM_UP);
    servers.load(load, accounts, warm_up, "warm")?;
    let sample = || Ok::<_, Failure>((Sample::take(cpu::family()?)?, os::clock::now_mono()));
    let (before, start) = sample()?;
    servers.load(load, accounts, config.duration, "measured")?;
    let (after, end) = sample()?;
    let (times, batch) = (servers.times("measured")?, u64::from(load.batch));
    servers.audit((servers.times("warm")?.len() + times.len()) * batch)?;
    let rate = (times.len() * batch) as f64 * 1e9 / (end - start).0 as f64;
    Ok(super::row(rate, &times, after.since(&before)))
}

impl<'a> Servers<'a> {
    fn start(programs: &'a Path, directory: PathBuf) -> Result<Self, Failure> {
        fs::create_dir(&directory)?;
        let (directory, children) = (directory.canonicalize()?, Vec::new());
        let is_root = directory.metadata()?.uid() == 0;
        let mut servers = Self { programs, directory, is_root, children };
        fs::set_permissions(&servers.directory, fs::Permissions::from_mode(0o700))?;
        if is_root {
            std::os::unix::fs::chown(&servers.directory, Some(NOBODY), Some(NOBODY))?;
        }
        let arguments = ["--no-sync", "--auth=trust", "--username=bench", "--locale=C", "0"];
        output(servers.command("initdb").args(arguments))?;
        let settings = servers.directory.join("0/postgresql.conf");
        fs::File::options().append(true).open(settings)?.write_all(SETTINGS.as_bytes())?;
        for id in 0..3 {
            if id > 0 {
                let flags = ["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--pgdata"];
                output(servers.command("pg_basebackup").args(flags).arg(id.to_string()))?;
            }
            let mut server = servers.command("postgres");
            server.args(["-D", &id.to_string(), "-p", &(5432 + id).to_string(), "-k"]);
            let log = fs::File::create(servers.directory.join("log"))?;
            server.arg(&servers.directory).stdout(Stdio::null()).stderr(log);
            os::process::bind_to_parent(&mut server);
            servers.children.push(server.spawn()?);
            servers.wait_for_standbys(id)?;
        }
        Ok(servers)
    }

    /// A program of PostgreSQL that ignores the user's own settings, and calls the primary.
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        command.current_dir(&self.directory).env_clear().env("PGHOST", &self.directory);
        command.envs([("PGPORT", "5432"), ("PGUSER", "bench"), ("PGDATABASE", "postgres")]);
        if self.is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn psql(&self) -> Command {
        let mut command = self.command("psql");
        command.args(["--no-psqlrc", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]);
        command
    }

    /// Waits until so many standbys have executed all that the primary has sent.
    fn wait_for_standbys(&self, count: u16) -> Result<(), Failure> {
        let query = "select count(*) from pg_stat_replication \
                     where sync_state = 'quorum' and replay_lsn = sent_lsn";
        let end = os::clock::now_mono() + START_TIMEOUT;
        while output(self.psql().args(["-c", query])).ok() != Some(count.to_string()) {
            let log = fs::read_to_string(self.directory.join("log"))?;
            // A server says FATAL to its first callers too, but not that it has shut down.
            if log.contains("is shut down") || os::clock::now_mono() > end {
                return Err(format!("PostgreSQL does not start: {log}").into());
            }
            os::thread::sleep(Nanos::from_millis(100));
        }
        Ok(())
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.directory.join(name);
        fs::write(&path, text)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o644))?)
    }

    fn create_ledger(&self, accounts: u32) -> Result<(), Failure> {
        self.write("ledger.sql", include_str!("ledger.sql"))?;
        let values = [format!("--set=accounts={accounts}"), format!("--set=overdraft={OVERDRAFT}")];
        output(self.psql().args(values).arg("--file=ledger.sql"))?;
        self.wait_for_standbys(2)
    }

    /// Leaves the time of each call in a file that begins with `name`.
    fn load(&self, load: &Load, accounts: u32, span: Nanos, name: &str) -> Result<(), Failure> {
        let (last, Load { batch, is_keyed, .. }) = (accounts - 1, load);
        let id = if *is_keyed { "gen_random_uuid()" } else { "rising_id()" };
        let script = match batch {
            1 => format!(
                "\\set a random(0, {last})\n\\set b (:a + random(1, {last})) % {accounts}\n\
                 call transfer({id}, :a, :b, {AMOUNT}, {is_keyed})"
            ),
            _ => format!("call batch({batch}, {accounts}, {AMOUNT})"),
        };
        self.write("load.sql", &script)?;
        let connections = (load.connections)(std::thread::available_parallelism()?.get().min(128));
        let mut pgbench = self.command("pgbench");
        pgbench.args(["--no-vacuum", "--protocol=prepared", "--file=load.sql", "--log"]);
        pgbench.args([format!("--client={connections}"), format!("--log-prefix={name}")]);
        output(pgbench.arg(format!("--time={}", span.as_millis() / 1000))).map(drop)
    }

    /// The times of the calls that have succeeded.
    fn times(&self, name: &str) -> Result<Histogram<u64>, Failure> {
        let mut times = latency::histogram()?;
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|it| it == name) {
                for line in fs::read_to_string(path)?.lines() {
                    // The third word is the time in microseconds, or `failed` after a deadlock.
                    let micros = line.split(' ').nth(2).and_then(|it| it.parse::<u64>().ok());
                    micros.map(|it| times.record(it * 1000)).transpose()?;
                }
            }
        }
        Ok(times)
    }

    fn audit(&self, transfers: u64) -> Result<(), Failure> {
        let query = "select (select count(*) from transfers), sum(debits), sum(credits) \
                     from accounts";
        let (found, sum) = (output(self.psql().args(["-c", query]))?, transfers * AMOUNT);
        match format!("{transfers}|{sum}|{sum}") {
            expected if expected == found => Ok(()),
            expected => Err(format!("audit of PostgreSQL: {found}, expected {expected}").into()),
        }
    }
}

impl Drop for Servers<'_> {
    fn drop(&mut self) {
        // A killed server would leave its shared memory behind.
        for id in (0..self.children.len()).rev() {
            let mut stop = self.command("pg_ctl");
            let _ =
                output(stop.args(["stop", "--mode=immediate", "--no-wait", "-D", &id.to_string()]))
                    .or_else(|_| self.children[id].kill().map(|()| String::new()));
            let _ = self.children[id].wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
