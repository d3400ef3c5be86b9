//! The library for C as an archive to unpack below a prefix such as `/usr/local`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{VERSION, cargo, execute, install, install_licences, install_text};

/// Its number changes only if programs have to be compiled again. A plain `cargo build` sets no
/// soname, because it creates no file with this name.
const SONAME: &str = "libcoracle_client.so.0";

/// Writes the archive into `output`, and returns its path.
pub(super) fn build(root: &Path, output: &Path) -> Result<PathBuf, String> {
    let mut build = cargo(root);
    build.args(["rustc", "--release", "--locked", "--package", "coracle-c"]);
    let soname = format!("-Clink-arg=-Wl,-soname,{SONAME}");
    execute(build.args(["--target-dir", "target/c-library", "--", &soname]))?;

    let name = format!("coracle-c-{VERSION}-{}-linux-gnu", std::env::consts::ARCH);
    let (built, staging) = (root.join("target/c-library/release"), root.join("target/c-library"));
    let content = staging.join(&name);
    // Removes the files of an earlier run, if there was one.
    let _ = fs::remove_dir_all(&content);
    let (libraries, documents) = (content.join("lib"), content.join("share/doc/coracle-c"));
    install(&built.join("libcoracle_client.so"), &libraries.join(SONAME), "644")?;
    install(&built.join("libcoracle_client.a"), &libraries.join("libcoracle_client.a"), "644")?;
    execute(Command::new("ln").args(["-s", SONAME]).arg(libraries.join("libcoracle_client.so")))?;
    install_text(&pkg_config(), &libraries.join("pkgconfig/coracle_client.pc"))?;
    for header in ["include/coracle_client.h", "include/coracle_client.hpp"] {
        install(&root.join("crates/c").join(header), &content.join(header), "644")?;
    }
    let (name_for_cmake, cmake) = ("coracle_client-config.cmake", "cmake/coracle_client");
    let destination = libraries.join(cmake).join(name_for_cmake);
    install(&root.join("crates/c").join(name_for_cmake), &destination, "644")?;
    for file in ["LICENSE-APACHE", "LICENSE-MIT"] {
        install(&root.join(file), &documents.join(file), "644")?;
    }
    install_licences(root, &documents)?;

    let archive = output.join(format!("{name}.tar.gz"));
    let mut pack = Command::new("tar");
    pack.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]).arg(&archive);
    execute(pack.arg("--directory").arg(staging).arg(name))?;
    Ok(archive)
}

fn pkg_config() -> String {
    format!(
        "prefix=${{pcfiledir}}/../..\n\nName: coracle_client\n\
         Description: A client of Coracle clusters\nVersion: {VERSION}\n\
         Cflags: -I${{prefix}}/include\nLibs: -L${{prefix}}/lib -lcoracle_client\n\
         Libs.private: -lpthread -ldl -lm\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_has_the_version_of_the_package() {
        let header = crate::tidy::root().join("crates/c/include/coracle_client.h");
        let header = fs::read_to_string(header).unwrap();
        for (part, number) in ["MAJOR", "MINOR", "PATCH"].into_iter().zip(VERSION.split('.')) {
            assert!(
                header.contains(&format!("#define CORACLE_VERSION_{part} {number}\n")),
                "{part}"
            );
        }
    }
}
