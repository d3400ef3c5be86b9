//! `coracle keys`: makes and changes the keys of a cluster (docs/operating/keys.md).

mod directory;
mod helm;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use runtime::config::InvalidValue;
use runtime::identity::{Identity, Role};
use security::IssuedKey;
use serde_json::json;

use crate::Failure;
use crate::terminal::output::{self, Report};
use directory::KeyDirectory;

const DAY_S: i64 = 86_400;
/// `doctor` and `coracle keys list` warn this long before a key expires.
pub(crate) const WARNING_S: i64 = 30 * DAY_S;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Directory of the authority and of the keys.
    #[arg(long, global = true, value_name = "DIRECTORY", default_value = "keys")]
    directory: PathBuf,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Make the authority of a cluster, and a key for each member.
    Init {
        /// Number of members.
        #[arg(long, value_name = "COUNT", default_value_t = 3)]
        #[arg(value_parser = clap::value_parser!(u8).range(1..))]
        members: u8,
        #[command(flatten)]
        validity: Validity,
    },
    /// Make the file NAME.key. The members need no change.
    Issue {
        /// What services see as the principal. Members are called member-0, member-1, ...
        name: String,
        /// client, gateway, backup, operator or member.
        #[arg(long)]
        role: Role,
        #[command(flatten)]
        validity: Validity,
    },
    /// Replace keys by new ones. The old ones stay valid until they expire.
    Renew {
        /// [default: all that are not revoked]
        names: Vec<String>,
        #[command(flatten)]
        validity: Validity,
    },
    /// Revoke all keys of a name, and write that into the other files.
    Revoke { name: String },
    /// Begin to replace the authority: issue all keys again, signed by the old and by a new one.
    Rotate {
        /// Time until the keys expire, with s, m, h, d or y. By default each keeps its expiry.
        #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
        valid_for: Option<i64>,
    },
    /// End a rotation, once all parties have their new files: distrust the old authority.
    Retire,
    /// Issue the keys that the Helm chart lacks, and write its keys to helm.yaml. The other
    /// commands then keep that file up to date.
    Helm {
        /// Number of members to which the cluster can grow.
        #[arg(long, value_name = "COUNT", default_value_t = helm::MEMBERS_DEFAULT)]
        #[arg(value_parser = clap::value_parser!(u8).range(1..))]
        members: u8,
        #[command(flatten)]
        validity: Validity,
    },
    /// List the newest key of each name, or the key in a file.
    List {
        file: Option<PathBuf>,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
    },
}

#[derive(clap::Args, Default)]
struct Validity {
    /// Time until the keys expire, with s, m, h, d or y [default: 10y for members, otherwise 1y].
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    valid_for: Option<i64>,
}

impl Validity {
    /// Adds the expiries. Keys of members last longer, because the cluster stops without them.
    fn of(&self, identities: Vec<Identity>) -> Vec<(Identity, i64)> {
        let now_s = now_s();
        let with_expiry = |identity: Identity| {
            let years = if identity.role() == Role::Member { 10 } else { 1 };
            (identity, now_s + self.valid_for.unwrap_or(years * 365 * DAY_S))
        };
        identities.into_iter().map(with_expiry).collect()
    }
}

fn parse_seconds(text: &str) -> Result<i64, String> {
    let seconds = runtime::config::parse_duration(text).map(|span| span.as_millis() / 1000);
    let seconds = seconds.filter(|it| (1..=36_500 * DAY_S).contains(it));
    seconds.ok_or_else(|| "expected a time from 1s to 100y, such as 12h or 90d".to_string())
}

fn now_s() -> i64 {
    os::clock::now().epoch_millis() / 1000
}

fn member_identities(count: u8) -> Result<Vec<Identity>, InvalidValue> {
    (0..count).map(|id| Identity::new(Role::Member, &format!("member-{id}"))).collect()
}

/// Makes the keys of a cluster with `client.key` and `operator.key`, for a project or a benchmark.
pub(crate) fn create_all(path: &Path, members: u8) -> Result<(), Failure> {
    let mut identities = member_identities(members)?;
    identities.extend(["client:client".parse()?, "operator:operator".parse()?]);
    KeyDirectory::create(path)?.issue(Validity::default().of(identities)).map(drop)
}

/// Adds what `coracle keys helm` adds, for a project.
pub(crate) fn add_for_helm(path: &Path) -> Result<(), Failure> {
    let identities = helm::identities(helm::MEMBERS_DEFAULT)?;
    KeyDirectory::open(path)?.issue_for_helm(Validity::default().of(identities)).map(drop)
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let open = || KeyDirectory::open(&arguments.directory);
    let (written, advice) = match &arguments.command {
        Command::List { file: Some(path), json } => {
            return list(&[directory::read_key(path)?.key().clone()], *json);
        }
        Command::List { file: None, json } => return list(&newest(&open()?), *json),
        Command::Init { members, validity } => (
            KeyDirectory::create(&arguments.directory)?
                .issue(validity.of(member_identities(*members)?))?,
            "Give each member its file as key_file. Keep the file `authority` away from them.",
        ),
        Command::Issue { name, role, validity } => (
            open()?.issue(validity.of(vec![Identity::new(*role, name)?]))?,
            "Give the file to its holder as key_file.",
        ),
        Command::Helm { members, validity } => (
            open()?.issue_for_helm(validity.of(helm::identities(*members)?))?,
            "Keep the file as secret as the keys.",
        ),
        Command::Renew { names, validity } => (
            renew(&mut open()?, names, validity)?,
            "Copy each file over the one in use. Nothing needs a restart.",
        ),
        Command::Rotate { valid_for } => {
            let mut keys = open()?;
            keys.authority.rotate();
            let advice = "Copy each file over the one in use. Then run `coracle keys retire`.";
            match valid_for {
                Some(_) => (renew(&mut keys, &[], &Validity { valid_for: *valid_for })?, advice),
                None => (issue_again(&mut keys)?, advice),
            }
        }
        Command::Revoke { name } => {
            let mut keys = open()?;
            keys.authority.revoke(name)?;
            (
                keys.refresh()?,
                "The key still works wherever these files have not arrived: copy them, those of \
                 the members first.",
            )
        }
        Command::Retire => {
            let mut keys = open()?;
            keys.authority.retire();
            (
                keys.refresh()?,
                "Copy each file over the one in use. Its holder then refuses the old keys.",
            )
        }
    };
    output::print(format_args!("{written}{advice}\n"))
}

fn newest(keys: &KeyDirectory) -> Vec<IssuedKey> {
    let by_name = keys.authority.issued().iter().map(|it| (it.identity.name(), it.clone()));
    by_name.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Gives each name a new key that expires when its present one does.
fn issue_again(keys: &mut KeyDirectory) -> Result<String, Failure> {
    let all = newest(keys).into_iter().filter(|it| !it.is_revoked);
    keys.issue(all.map(|it| (it.identity, it.expiry_s)).collect())
}

fn renew(
    keys: &mut KeyDirectory,
    names: &[String],
    validity: &Validity,
) -> Result<String, Failure> {
    let mut all: Vec<_> =
        newest(keys).into_iter().filter(|it| !it.is_revoked).map(|it| it.identity).collect();
    if let Some(name) = names.iter().find(|name| all.iter().all(|it| it.name() != *name)) {
        return Err(format!("no key is called {name:?}, or it is revoked: issue one").into());
    }
    all.retain(|it| names.is_empty() || names.iter().any(|name| name == it.name()));
    keys.issue(validity.of(all))
}

fn list(keys: &[IssuedKey], is_json: bool) -> Result<(), Failure> {
    let width = keys.iter().map(|it| it.identity.name().len()).max().unwrap_or(0);
    Report::print(is_json, |report| {
        report.begin_list(&json!({}), "keys")?;
        for key in keys {
            let state = match key.expiry_s.saturating_sub(now_s()) {
                _ if key.is_revoked => "revoked",
                ..=0 => "expired",
                1..WARNING_S => "expiring",
                _ => "valid",
            };
            let (name, role, expiry) =
                (key.identity.name(), key.identity.role().word(), key.expiry_text());
            report.item(
                || json!({"name": name, "role": role, "expiry": expiry, "state": state}),
                || format!("{name:<width$}  {role:<8}  {expiry}  {state}"),
            )?;
        }
        report.end_list("")
    })
}
