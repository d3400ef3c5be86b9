//! Tests `coracle archiving-driver` with one property file for driver and archive, as Aeron's
//! `ArchivingMediaDriver` takes it.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Stdio};

use coracle::ArchiveSession;

#[test]
fn driver_and_archive_run_in_one_process_with_one_property_file() {
    let base = std::env::temp_dir().join(format!("coracle-archiving-{}", std::process::id()));
    std::fs::create_dir_all(&base).unwrap();
    let (file, driver, recordings) =
        (base.join("all.properties"), base.join("driver"), base.join("archive"));
    let text = format!(
        "aeron.dir={}\naeron.archive.dir={}\naeron.archive.control.channel.enabled=false\n\
         aeron.archive.replication.channel=aeron:udp?endpoint=127.0.0.1:0\n\
         aeron.dir.delete.on.shutdown=true\naeron.threading.mode=INVOKER\n",
        driver.display(),
        recordings.display()
    );
    std::fs::write(&file, text).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    command.arg("archiving-driver").arg(&file).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    assert!(line.starts_with("warning: aeron.threading.mode=INVOKER"), "{line}");
    line.clear();
    output.read_line(&mut line).unwrap();
    assert!(line.starts_with("driver in ") && line.contains(", archive in "), "{line}");
    let aeron = client::Config { directory: driver.clone(), ..client::Config::default() };
    let session = ArchiveSession::connect(archive_client::Config::default(), aeron).unwrap();
    assert!(session.list_recording(0).unwrap().is_none());
    session.close();
    let pid = child.id().to_string();
    assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
    let mut rest = String::new();
    output.read_to_string(&mut rest).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{rest}");
    assert_eq!(rest, "archive and driver closed\n");
    assert!(recordings.join("archive.catalog").exists() && !driver.exists());
    std::fs::remove_dir_all(&base).unwrap();
}
