//! The Debian package of the program.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::output_of;
use super::{VERSION, execute, install, install_licences, install_text};

const DOCUMENTS: &str = "usr/share/doc/coracle";

/// Files of the repository that the package installs, each with its path below [`DOCUMENTS`].
const FILES: [(&str, &str); 5] = [
    ("README.md", "README.md"),
    ("CHANGELOG.md", "NEWS"),
    ("docs/deployment/orders.service", "examples/orders.service"),
    ("docs/monitoring/alerts.yml", "examples/alerts.yml"),
    ("docs/monitoring/grafana-dashboard.json", "examples/grafana-dashboard.json"),
];

pub(super) struct Package {
    architecture: &'static str,
    maintainer: String,
}

impl Package {
    /// `architecture` is named as by Rust.
    pub(super) fn new(architecture: &str, maintainer: &str) -> Result<Self, String> {
        if maintainer.is_empty() || maintainer.contains(char::is_control) {
            return Err(format!("--maintainer {maintainer:?}: expected one line of text"));
        }
        let architecture = match architecture {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            _ => return Err(format!("architecture {architecture}: expected x86_64 or aarch64")),
        };
        Ok(Self { architecture, maintainer: maintainer.to_string() })
    }

    /// Writes the package into `output`, and returns its path.
    pub(super) fn build(
        &self,
        root: &Path,
        program: &Path,
        output: &Path,
    ) -> Result<PathBuf, String> {
        let content = root.join("target/debian");
        // Removes the files of an earlier run, if there was one.
        let _ = fs::remove_dir_all(&content);
        let (installed, documents) = (content.join("usr/bin/coracle"), content.join(DOCUMENTS));
        install(program, &installed, "755")?;
        execute(Command::new("strip").arg(&installed))?;
        for (file, name) in FILES {
            install(&root.join(file), &documents.join(name), "644")?;
        }
        install_licences(root, &documents)?;
        let licence = fs::read_to_string(root.join("LICENSE-MIT"));
        let licence = licence.map_err(|error| format!("LICENSE-MIT: {error}"))?;
        install_text(&copyright(&licence), &documents.join("copyright"))?;
        let date = output_of(Command::new("date").args(["--utc", "--rfc-email"]))?;
        install_text(&self.changelog(date.trim()), &documents.join("changelog"))?;
        let manual = content.join("usr/share/man/man1/coracle.1");
        install_text(&manual_page(&output_of(Command::new(program).arg("--help"))?), &manual)?;
        let compressed = [manual, documents.join("changelog"), documents.join("NEWS")];
        execute(Command::new("gzip").args(["--best", "--no-name"]).args(compressed))?;
        install_text(&self.control_file(), &content.join("DEBIAN/control"))?;

        let package = output.join(format!("coracle_{VERSION}_{}.deb", self.architecture));
        let mut pack = Command::new("dpkg-deb");
        execute(pack.args(["--root-owner-group", "--build"]).arg(&content).arg(&package))?;
        Ok(package)
    }

    fn control_file(&self) -> String {
        let Self { architecture, maintainer } = self;
        format!(
            "Package: coracle\nVersion: {VERSION}\nArchitecture: {architecture}\n\
             Maintainer: {maintainer}\nSection: net\nPriority: optional\n\
             Description: media driver, archive and Raft cluster, compatible with Aeron\n \
             Runs services as redundant deterministic state machines. Contains the\n \
             program coracle, with the commands for operators.\n"
        )
    }

    fn changelog(&self, date: &str) -> String {
        format!(
            "coracle ({VERSION}) unstable; urgency=medium\n\n  * See NEWS.gz.\n\n -- {}  {date}\n",
            self.maintainer
        )
    }
}

/// Debian's packages refer to its own copy of the Apache licence, and contain that of MIT.
fn copyright(mit_licence: &str) -> String {
    format!(
        "Coracle is under the licence below or, at your option, under Apache 2.0:\n\
         /usr/share/common-licenses/Apache-2.0. licences.md names the libraries in the\n\
         program, and their licences.\n\n{mit_licence}"
    )
}

/// A manual page with the output of `coracle --help`, so that both always agree.
fn manual_page(help: &str) -> String {
    let mut page = format!(
        ".TH CORACLE 1 \"\" \"Coracle {VERSION}\"\n.SH NAME\n\
         coracle \\- media driver, archive and Raft cluster, compatible with Aeron\n\
         .SH SYNOPSIS\n.B coracle\n.I command\n.RI [ options ]\n.SH DESCRIPTION\n\
         .B coracle help\n.I command\nprints the options of a command.\n"
    );
    let escape = |text: &str| text.trim().replace('\\', "\\e").replace('-', "\\-");
    for line in help.lines() {
        if let Some((name, text)) = line.strip_prefix("  ").and_then(|it| it.split_once("  ")) {
            page += &format!(".TP\n.B {}\n\\&{}\n", escape(name), escape(text));
        } else if let Some(heading) = line.strip_suffix(':') {
            page += &format!(".SH {}\n", heading.to_uppercase());
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_of_the_package_exist() {
        for (file, _) in FILES {
            assert!(crate::tidy::root().join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn a_maintainer_cannot_add_fields_to_the_control_file() {
        assert!(Package::new("x86_64", "a\nDepends: b").is_err());
        let control = Package::new("aarch64", "a").unwrap().control_file();
        assert!(control.contains("\nArchitecture: arm64\n"));
    }

    #[test]
    fn the_manual_page_has_an_entry_for_each_command() {
        let page = manual_page("Usage: coracle\n\nCommands:\n  keep-log   .Keep a \\ log\n");
        assert!(page.ends_with(".SH COMMANDS\n.TP\n.B keep\\-log\n\\&.Keep a \\e log\n"), "{page}");
    }
}
