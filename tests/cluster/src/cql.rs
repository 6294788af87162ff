//! A minimal client for version 4 of the CQL binary protocol, sufficient for readiness checks.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};

use crate::access::Access;

/// An authenticated connection.
pub(crate) struct Cql(Box<dyn Stream>);

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

impl Cql {
    pub(crate) const ONE: u16 = 1;
    pub(crate) const ALL: u16 = 5;

    /// Connects as the user in `access`.
    pub(crate) fn connect(address: SocketAddr, access: Option<&Access>) -> io::Result<Self> {
        let login = access.map(|access| (access.user(), access.read("password")));
        let login = login.as_ref().map(|(user, password)| (user.as_str(), password.as_str()));
        Self::log_in(address, access, login)
    }

    /// Connects with an explicit user name and password.
    pub(crate) fn log_in(
        address: SocketAddr,
        access: Option<&Access>,
        login: Option<(&str, &str)>,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut cql = Self(match access {
            Some(access) => Box::new(wrap_tls(stream, address, access)?),
            None => Box::new(stream),
        });
        let mut startup = vec![0, 1];
        for text in ["CQL_VERSION", "3.0.0"] {
            startup.extend_from_slice(&u16::try_from(text.len()).expect("short").to_be_bytes());
            startup.extend_from_slice(text.as_bytes());
        }
        const AUTHENTICATE: u8 = 3;
        if cql.call(1, &startup)?.0 == AUTHENTICATE {
            let (user, password) =
                login.ok_or_else(|| io::Error::other("the server requires a password"))?;
            let credentials = format!("\0{user}\0{password}");
            let mut body = i32::try_from(credentials.len()).expect("short").to_be_bytes().to_vec();
            body.extend_from_slice(credentials.as_bytes());
            cql.call(15, &body)?;
        }
        Ok(cql)
    }

    pub(crate) fn query(&mut self, text: &str, consistency: u16) -> io::Result<Vec<u8>> {
        let mut body = i32::try_from(text.len()).expect("short").to_be_bytes().to_vec();
        body.extend_from_slice(text.as_bytes());
        body.extend_from_slice(&consistency.to_be_bytes());
        body.push(0);
        Ok(self.call(7, &body)?.1)
    }

    /// Returns the value of a result with one row and one column.
    pub(crate) fn query_text(&mut self, query: &str) -> io::Result<String> {
        let result = self.query(query, Self::ONE)?;
        // The value is at the end of the result, preceded by its length.
        let found = (0..result.len().saturating_sub(4)).rev().find_map(|offset| {
            let length = u32::from_be_bytes(*result.get(offset..)?.first_chunk()?) as usize;
            (length > 0 && length == result.len() - offset - 4)
                .then(|| String::from_utf8_lossy(&result[offset + 4..]).into())
        });
        found.ok_or_else(|| io::Error::other("no row"))
    }

    /// Sends a request, and returns the opcode and body of the response.
    fn call(&mut self, opcode: u8, body: &[u8]) -> io::Result<(u8, Vec<u8>)> {
        const ERROR: u8 = 0;
        let length = u32::try_from(body.len()).expect("short").to_be_bytes();
        let mut frame = vec![4, 0, 0, 1, opcode];
        frame.extend_from_slice(&length);
        frame.extend_from_slice(body);
        self.0.write_all(&frame)?;
        self.0.flush()?;
        let mut head = [0; 9];
        self.0.read_exact(&mut head)?;
        let mut response =
            vec![0; u32::from_be_bytes([head[5], head[6], head[7], head[8]]) as usize];
        self.0.read_exact(&mut response)?;
        if head[4] == ERROR {
            return Err(io::Error::other(String::from_utf8_lossy(&response[4..]).into_owned()));
        }
        Ok((head[4], response))
    }
}

fn wrap_tls(
    stream: TcpStream,
    address: SocketAddr,
    access: &Access,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let connection = ClientConnection::new(access.tls(), address.ip().into());
    Ok(StreamOwned::new(connection.map_err(io::Error::other)?, stream))
}
