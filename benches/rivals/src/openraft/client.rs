//! The client of openraft's members, over TCP.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use super::network::FROM_CLIENT;
use crate::Failure;
use crate::load::Connection;

/// Length of the header of a frame: see [`super::network::codec`].
const HEADER_LENGTH: usize = 4;
/// How many bytes to read in one system call, if the buffer is empty.
const READ_LENGTH: usize = 256 << 10;

/// A connection to the leader.
pub(crate) struct Client {
    stream: TcpStream,
    /// A frame with one message. The message begins with its stamp in 8 bytes.
    frame: Vec<u8>,
    /// Frames that are not sent yet.
    output: Vec<u8>,
    /// Buffer for received bytes. Between two reads, it begins with `input_length` bytes of an
    /// incomplete frame.
    input: Vec<u8>,
    input_length: usize,
}

impl Client {
    /// Connects to the leader, to send messages of `length` bytes.
    ///
    /// # Errors
    /// The leader does not accept the connection.
    pub(crate) fn connect(address: &str, length: u32) -> Result<Self, Failure> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.write_all(&[FROM_CLIENT])?;
        stream.set_nonblocking(true)?;
        let mut frame = length.to_be_bytes().to_vec();
        frame.resize(HEADER_LENGTH + usize::try_from(length)?, 0);
        let input = vec![0; READ_LENGTH + frame.len()];
        Ok(Self { stream, frame, output: Vec::new(), input, input_length: 0 })
    }
}

impl Connection for Client {
    fn send(&mut self, count: usize, stamp: u64) -> Result<usize, Failure> {
        self.frame[HEADER_LENGTH..][..8].copy_from_slice(&stamp.to_le_bytes());
        (0..count).for_each(|_| self.output.extend_from_slice(&self.frame));
        if !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(written) => drop(self.output.drain(..written)),
                Err(error) if is_temporary(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(count)
    }

    fn receive(&mut self, stamps: &mut Vec<u64>) -> Result<(), Failure> {
        let count = match self.stream.read(&mut self.input[self.input_length..]) {
            Ok(0) => return Err("the leader has closed the connection".into()),
            Ok(count) => count,
            Err(error) if is_temporary(&error) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        // All answers have the length of the message.
        let received = self.input_length + count;
        let answers = self.input[..received].chunks_exact(self.frame.len());
        self.input_length = answers.remainder().len();
        for answer in answers {
            let stamp = answer[HEADER_LENGTH..].first_chunk().ok_or("an answer is too short")?;
            stamps.push(u64::from_le_bytes(*stamp));
        }
        self.input.copy_within(received - self.input_length..received, 0);
        Ok(())
    }
}

/// Whether the socket only has no data or no room yet.
fn is_temporary(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Sends everything back that arrives after the first byte.
    fn echo(listener: &TcpListener) {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0]).unwrap();
        // The other end closes the connection at the end of the test.
        let _ = io::copy(&mut stream.try_clone().unwrap(), &mut stream);
    }

    #[test]
    fn every_message_in_flight_is_answered_once() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || echo(&listener));
        let (mut client, mut stamps) = (Client::connect(&address, 100).unwrap(), Vec::new());
        assert_eq!(client.send(7, 42).unwrap(), 7);
        while stamps.len() < 7 {
            client.receive(&mut stamps).unwrap();
        }
        assert_eq!((stamps, client.input_length), (vec![42; 7], 0));
        drop(client);
        server.join().unwrap();
    }
}
