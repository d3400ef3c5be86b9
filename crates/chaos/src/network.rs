//! Network namespaces, one for each node, and faults on their links.

use std::process::{Command, Stdio};

/// Number of members of the cluster. Each runs on a node of its own.
pub(crate) const MEMBERS: usize = 3;

/// Why the test cannot run on this machine.
pub(crate) struct Unavailable(pub(crate) String);

/// A bridge on this host, with a link to the namespace of each node. Dropping this removes bridge,
/// links and namespaces.
pub(crate) struct Network {
    /// The process id, used in names so that two runs do not collide.
    process_id: u32,
    /// The first three numbers of the IPv4 addresses. They depend on the process id, so that two
    /// runs hardly ever have the same network.
    prefix: String,
    has_netem: bool,
}

impl Network {
    /// Creates bridge, links and namespaces.
    ///
    /// # Errors
    /// This machine lacks a program, a permission or a kernel feature.
    pub(crate) fn create() -> Result<Self, Unavailable> {
        for program in ["ip", "nft"] {
            run(&[program, "-V"])
                .map_err(|_| Unavailable(format!("{program} is missing or does not run")))?;
        }
        let id = std::process::id();
        let prefix = format!("10.{}.{}", 200 + id / 256 % 50, id % 256);
        let mut network = Self { process_id: id, prefix, has_netem: false };
        network.build().map_err(Unavailable)?;
        network.has_netem = network.try_netem();
        Ok(network)
    }

    fn build(&self) -> Result<(), String> {
        let bridge = self.bridge();
        run(&["ip", "link", "add", &bridge, "type", "bridge"])?;
        run(&["ip", "address", "add", &format!("{}/24", self.client_address()), "dev", &bridge])?;
        run(&["ip", "link", "set", &bridge, "up"])?;
        for id in 0..MEMBERS {
            let (namespace, host_end, node_end) =
                (self.namespace(id), self.link(id), format!("{}p", self.link(id)));
            run(&["ip", "netns", "add", &namespace])?;
            run(&["ip", "link", "add", &host_end, "type", "veth", "peer", "name", &node_end])?;
            run(&["ip", "link", "set", &node_end, "netns", &namespace])?;
            run(&["ip", "link", "set", &host_end, "master", &bridge])?;
            run(&["ip", "link", "set", &host_end, "up"])?;
            let address = format!("{}/24", self.address(id));
            self.run_in_namespace(id, &["ip", "address", "add", &address, "dev", &node_end])?;
            self.run_in_namespace(id, &["ip", "link", "set", &node_end, "up"])?;
            self.run_in_namespace(id, &["ip", "link", "set", "lo", "up"])?;
            self.run_in_namespace(id, &["nft", "add table inet chaos"])?;
            for (chain, hook) in [("inward", "input"), ("outward", "output")] {
                let rule = format!("{{ type filter hook {hook} priority 0; }}");
                self.run_in_namespace(
                    id,
                    &["nft", &format!("add chain inet chaos {chain} {rule}")],
                )?;
            }
        }
        Ok(())
    }

    /// Returns whether `tc netem` works here. If so, `drop_random` uses netem to drop packets.
    /// Otherwise it uses nft rules.
    fn try_netem(&self) -> bool {
        let link = self.link(0);
        let netem = ["tc", "qdisc", "add", "dev", &link, "root", "netem", "loss", "1%"];
        let has_netem = run(&netem).is_ok();
        if has_netem {
            let _ = run(&["tc", "qdisc", "del", "dev", &link, "root"]);
        }
        has_netem
    }

    /// Describes the network for the report.
    pub(crate) fn describe(&self) -> String {
        let tool = if self.has_netem { "tc netem" } else { "nft, as tc netem does not work" };
        format!("nodes at {}.1 to {}.{MEMBERS}, loss by {tool}", self.prefix, self.prefix)
    }

    /// The address of a member.
    pub(crate) fn address(&self, id: usize) -> String {
        format!("{}.{}", self.prefix, id + 1)
    }

    /// The address of the clients.
    pub(crate) fn client_address(&self) -> String {
        format!("{}.254", self.prefix)
    }

    /// The namespace of a member.
    pub(crate) fn namespace(&self, id: usize) -> String {
        format!("coracle-chaos-{}-{id}", self.process_id)
    }

    fn bridge(&self) -> String {
        format!("cb{}", self.process_id)
    }

    /// Name of the host's end of a member's link. The end in the namespace has a `p` appended.
    fn link(&self, id: usize) -> String {
        format!("cv{}x{id}", self.process_id)
    }

    fn run_in_namespace(&self, id: usize, command_line: &[&str]) -> Result<(), String> {
        run(&[&["ip", "netns", "exec", &self.namespace(id)], command_line].concat())
    }

    /// Takes a member's link down or up.
    ///
    /// # Errors
    /// `ip` fails.
    pub(crate) fn set_link(&self, id: usize, is_up: bool) -> Result<(), String> {
        run(&["ip", "link", "set", &self.link(id), if is_up { "up" } else { "down" }])
    }

    /// Drops all packets that reach a member, or only those from one other member.
    ///
    /// # Errors
    /// `nft` fails.
    pub(crate) fn drop_incoming(&self, id: usize, sender: Option<usize>) -> Result<(), String> {
        let filter = sender.map(|other| format!("ip saddr {} ", self.address(other)));
        self.add_rule(
            id,
            "inward",
            &format!("iifname != \"lo\" {}drop", filter.unwrap_or_default()),
        )
    }

    /// Drops all packets that a member sends, or only those to one other member.
    ///
    /// # Errors
    /// `nft` fails.
    pub(crate) fn drop_outgoing(&self, id: usize, receiver: Option<usize>) -> Result<(), String> {
        let filter = receiver.map(|other| format!("ip daddr {} ", self.address(other)));
        self.add_rule(
            id,
            "outward",
            &format!("oifname != \"lo\" {}drop", filter.unwrap_or_default()),
        )
    }

    /// Drops this percentage of the packets from and to a member, at random.
    ///
    /// # Errors
    /// `tc` or `nft` fails.
    pub(crate) fn drop_random(&self, id: usize, percent: u64) -> Result<(), String> {
        if self.has_netem {
            // Netem drops only outgoing packets, so both ends of the link need it.
            let (link, loss) = (self.link(id), format!("{percent}%"));
            let node_end = format!("{link}p");
            run(&["tc", "qdisc", "add", "dev", &link, "root", "netem", "loss", &loss])?;
            let netem = ["tc", "qdisc", "add", "dev", &node_end, "root", "netem", "loss", &loss];
            return self.run_in_namespace(id, &netem);
        }
        for (chain, link) in [("inward", "iifname"), ("outward", "oifname")] {
            let rule = format!("{link} != \"lo\" numgen random mod 100 < {percent} drop");
            self.add_rule(id, chain, &rule)?;
        }
        Ok(())
    }

    /// Ends all network faults of a member.
    ///
    /// # Errors
    /// `ip` or `nft` fails.
    pub(crate) fn heal(&self, id: usize) -> Result<(), String> {
        if self.has_netem {
            let link = self.link(id);
            // An error means that there was no packet loss to remove.
            let _ = run(&["tc", "qdisc", "del", "dev", &link, "root"]);
            let node_end = format!("{link}p");
            let _ = self.run_in_namespace(id, &["tc", "qdisc", "del", "dev", &node_end, "root"]);
        }
        self.run_in_namespace(id, &["nft", "flush table inet chaos"])?;
        self.set_link(id, true)
    }

    fn add_rule(&self, id: usize, chain: &str, rule: &str) -> Result<(), String> {
        self.run_in_namespace(id, &["nft", &format!("add rule inet chaos {chain} {rule}")])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in 0..MEMBERS {
            let _ = run(&["ip", "netns", "del", &self.namespace(id)]);
            let _ = run(&["ip", "link", "del", &self.link(id)]);
        }
        let _ = run(&["ip", "link", "del", &self.bridge()]);
    }
}

/// Runs a program with its arguments, and waits for its end.
///
/// # Errors
/// The program cannot be started, or it failed. The error contains its error output.
pub(crate) fn run(command_line: &[&str]) -> Result<(), String> {
    let (program, arguments) = command_line.split_first().ok_or("no program")?;
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{}: {}", command_line.join(" "), errors.trim()))
}
