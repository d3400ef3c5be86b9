//! The roles of `coracle bench growth`: clients that add many publications or recordings, and
//! report how long the first and the last ones took.

use archive_client::SourceLocation;
use coracle::prelude::*;
use runtime::Nanos;

use super::archive::{connect, wait};
use super::{Options, wait_until};
use crate::Failure;

/// Each median is calculated from the times of this many publications or recordings.
const SAMPLES: usize = 100;

pub(super) fn add_publications(options: &Options) -> Result<(), Failure> {
    let (channel, count) = (options.text("channel")?, options.number::<u32>("count")?);
    let client = options.connect()?;
    let mut times = Vec::new();
    let mut publications = Vec::new();
    for stream in 1..=count {
        let start = os::clock::now_mono();
        let stream = StreamId(stream.try_into()?);
        publications.push(client.add_exclusive_publication(channel, stream).wait()?);
        times.push(os::clock::now_mono() - start);
    }
    print_medians(&times)
}

pub(super) fn add_recordings(options: &Options) -> Result<(), Failure> {
    let (channel, count) = (options.text("channel")?, options.number::<u32>("count")?);
    let client = options.connect()?;
    let mut archive = connect(&client)?;
    let mut times = Vec::new();
    for stream in 1..=count {
        let stream = StreamId(stream.try_into()?);
        let mut publication = client.add_exclusive_publication(channel, stream).wait()?;
        let start = os::clock::now_mono();
        // `true`: the parameter `auto_stop` is on.
        let start_request = archive.start_recording(channel, stream, SourceLocation::Local, true);
        wait(&mut archive, start_request)?;
        // An offer succeeds once the archive has subscribed to the stream.
        wait_until("the recording", || publication.offer(&[0; 32]).is_ok())?;
        times.push(os::clock::now_mono() - start);
        drop(publication);
        let stop_request = archive.stop_recording(channel, stream);
        wait(&mut archive, stop_request)?;
    }
    print_medians(&times)
}

/// Prints the median of the first [`SAMPLES`] times and the median of the last ones, in
/// nanoseconds.
fn print_medians(times: &[Nanos]) -> Result<(), Failure> {
    let first = times.first_chunk::<SAMPLES>().ok_or("too few measurements to compare")?;
    let last = times.last_chunk::<SAMPLES>().ok_or("too few measurements to compare")?;
    let median = |mut times: [Nanos; SAMPLES]| {
        times.sort_unstable();
        times[SAMPLES / 2].0
    };
    println!("GREW {} {}", median(*first), median(*last));
    Ok(())
}
