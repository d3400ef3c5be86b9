//! Reads the counters of a driver from outside its process.

use std::path::Path;

use memory::buffer::AtomicBuffer;
use memory::counters::CountersReader;
use runtime::Ports;
use wire::cnc::{self, Header};
use wire::counters::CounterTypeId;

/// Opens the counters of the driver in `directory`.
///
/// # Errors
/// The driver's `cnc.dat` does not exist or is not valid.
pub fn open(ports: &Ports, directory: &str) -> Result<CountersReader, String> {
    let path = Path::new(directory).join(cnc::FILE_NAME);
    let mapping = ports.files.map(&path).map_err(|error| error.to_string())?;
    let whole = AtomicBuffer::new(mapping.region().clone());
    let mut bytes = [0; cnc::HEADER_LENGTH];
    whole.copy_out(0, &mut bytes);
    let header = Header::decode(&bytes).map_err(|error| error.to_string())?;
    let sections = header.sections(whole.length()).map_err(|error| error.to_string())?;
    let part = |section: cnc::Section| whole.slice(section.offset, section.length);
    Ok(CountersReader::new(part(sections.counters_metadata), part(sections.counters_values)))
}

/// The value of the first counter of this type in the driver in `directory`.
pub(crate) fn read(ports: &Ports, directory: &str, type_id: CounterTypeId) -> Option<i64> {
    let counters = open(ports, directory).ok()?;
    counters.records().find(|record| record.type_id == type_id).map(|record| record.value)
}
