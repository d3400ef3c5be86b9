//! Runs the development cluster of a new project before and after edits. The other side of each
//! edit runs in this process.

#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command as Process};

use coracle::properties::Sources;
use coracle::typed::{Client, Context, QueryContext, Service, State, Table, Typed};
use coracle::{ConnectOptions, Node, NodeConfiguration, NodeOptions};
use service::{Command, Ledger, Query, Refusal};

const HOSTS: &str = "127.0.0.1,127.0.0.1,127.0.0.1";

/// The ledger with a fee for each deposit.
#[derive(Default, State)]
struct WithFee<const RULES: u32> {
    accounts: Table<String, u64>,
}

impl<const RULES: u32> Service for WithFee<RULES> {
    type Command = Command;
    type Query = Query;
    type Answer = Result<u64, Refusal>;
    const RULES: u32 = RULES;

    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> Self::Answer {
        let Command::Deposit(name, sum) = command else { return Err(Refusal::NotEnoughMoney) };
        let balance = self.accounts.get(&name).unwrap_or(&0) + sum - 1;
        self.accounts.insert(name, balance);
        Ok(balance)
    }

    fn query(&self, _: &QueryContext<'_>, Query::Balance(name): Query) -> Self::Answer {
        Ok(self.accounts.get(&name).copied().unwrap_or(0))
    }
}

/// Dropping this removes the directory.
struct Project {
    directory: PathBuf,
    base_port: u16,
}

impl Project {
    fn new(base_port: u16) -> Self {
        let name = format!("coracle-development-{base_port}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir(&directory).unwrap();
        for id in 0..3 {
            let hosts: Vec<_> = HOSTS.split(',').collect();
            let data = directory.join(format!("data/member{id}"));
            let options = format!(
                "directory = {data:?}\nmember_id = {id}\nhosts = {hosts:?}\n\
                 base_port = {base_port}\nterm_length = '1m'"
            );
            fs::write(directory.join(format!("member{id}.toml")), options).unwrap();
        }
        Self { directory, base_port }
    }

    fn cargo_run(&self, arguments: &[&str]) -> Child {
        let mut command = Process::new(env!("CARGO_BIN_EXE_new-project-cluster"));
        command.stderr(File::create(self.directory.join("log")).unwrap());
        os::process::bind_to_parent(command.current_dir(&self.directory).args(arguments));
        command.spawn().unwrap()
    }

    /// What a run prints that fails by itself.
    fn failure(&self, arguments: &[&str]) -> String {
        assert!(!self.cargo_run(arguments).wait().unwrap().success());
        fs::read_to_string(self.directory.join("log")).unwrap()
    }

    fn launch<S: Service>(&self) -> [Node; 3] {
        [0, 1, 2].map(|id| {
            let file = self.directory.join(format!("member{id}.toml"));
            let (flags, sources) = (NodeOptions::default(), Sources::default());
            let member = NodeConfiguration::read(Some(&file), flags, &sources).unwrap();
            member.launch(vec![Box::<Typed<S>>::default()]).unwrap()
        })
    }

    /// Returns the balance afterwards.
    fn deposit(&self, sum: u64) -> u64 {
        let options = ConnectOptions::new().base_port(self.base_port);
        let client = Client::<Ledger>::connect_with(HOSTS, options).unwrap();
        let balance = client.execute(&Command::Deposit("ann".into(), sum)).unwrap().unwrap();
        client.connection().close().unwrap();
        balance
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn interrupt(mut run: Child) {
    os::process::terminate(&mut run).unwrap();
    assert!(run.wait().unwrap().success());
}

#[test]
fn an_edit_that_changes_the_past_offers_the_old_data_or_a_fresh_start() {
    let project = Project::new(22_110);
    let nodes = project.launch::<WithFee<1>>();
    assert_eq!(project.deposit(100), 99);
    drop(nodes);
    let text = project.failure(&[]);
    assert!(text.contains("is not what the cluster has acknowledged"), "{text}");
    assert!(text.contains("raise RULES") && text.ends_with("cargo run -- --fresh\n"), "{text}");
    let nodes = project.launch::<WithFee<1>>();
    assert!(project.failure(&["--fresh"]).contains("still runs"));
    assert_eq!(project.deposit(2), 100);
    drop(nodes);
    let run = project.cargo_run(&["--fresh"]);
    assert_eq!(project.deposit(7), 7);
    interrupt(run);
}

#[test]
fn after_an_interrupt_higher_rules_keep_the_data() {
    let project = Project::new(22_420);
    let run = project.cargo_run(&[]);
    assert_eq!(project.deposit(100), 100);
    interrupt(run);
    let _nodes = project.launch::<WithFee<2>>();
    assert_eq!(project.deposit(10), 109);
}
