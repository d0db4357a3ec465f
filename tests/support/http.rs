//! An HTTP/1.1 client without TLS. It sends headers as given, also those that a library would reject or correct.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// A response whose head has arrived. Reading it returns the body, and dropping it closes the connection.
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    /// Its limit is the rest of the body, or of the current chunk.
    body: io::Take<BufReader<TcpStream>>,
    has_more_chunks: bool,
}

impl Response {
    fn receive(stream: TcpStream) -> io::Result<Self> {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        head.truncate(head.trim_end().len());
        let length = header(&head, "content-length").map_or(0, |length| length.parse().expect("it is a number"));
        Ok(Self {
            status: head[9..12].parse().expect("a response begins with its status"),
            has_more_chunks: header(&head, "transfer-encoding") == Some("chunked"),
            head,
            body: reader.take(length),
        })
    }

    pub(crate) fn bytes(mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes).expect("the body is complete");
        bytes
    }

    pub(crate) fn text(self) -> String {
        String::from_utf8(self.bytes()).expect("the body is text")
    }

    fn begin_chunk(&mut self) -> io::Result<()> {
        // The previous chunk is followed by a line break.
        let mut lines = self.body.get_mut().lines().filter(|line| !line.as_ref().is_ok_and(String::is_empty));
        let line = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
        let length = u64::from_str_radix(&line, 16).map_err(io::Error::other)?;
        self.body.set_limit(length);
        self.has_more_chunks = length > 0;
        Ok(())
    }
}

impl Read for Response {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.body.limit() == 0 && self.has_more_chunks {
            self.begin_chunk()?;
        }
        let count = self.body.read(buffer)?;
        if count == 0 && self.body.limit() > 0 && !buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(count)
    }
}

impl Drop for Response {
    fn drop(&mut self) {
        // This also ends the thread that sends the request. The server may have closed the connection already.
        let _ = self.body.get_ref().get_ref().shutdown(Shutdown::Both);
    }
}

#[track_caller]
pub(crate) fn get(url: &str) -> Response {
    request("GET", url, &[], b"")
}

/// Sends a request on a new connection. Each header is a line such as `Accept: text/html`. Missing headers get the
/// values that `curl --data-binary` sends.
#[track_caller]
pub(crate) fn request(method: &str, url: &str, headers: &[&str], body: &[u8]) -> Response {
    let rest = url.strip_prefix("http://").expect("the client has no TLS");
    let (address, target) = rest.split_at(rest.find('/').expect("the URL has a path"));
    let bytes = encode(&format!("{method} {target} HTTP/1.1"), address, headers, body);
    let exchange = || {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let mut sender = stream.try_clone()?;
        // The server may respond before it has read the body, and then stop reading.
        std::thread::spawn(move || sender.write_all(&bytes));
        Response::receive(stream)
    };
    exchange().unwrap_or_else(|error| panic!("{method} {url:.200}: {error}"))
}

/// The value of the first header with this name.
pub(crate) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn encode(request_line: &str, address: &str, headers: &[&str], body: &[u8]) -> Vec<u8> {
    let mut head = [&[request_line], headers, &[""]].concat().join("\r\n");
    let is_chunked = header(&head, "transfer-encoding").is_some();
    let length = body.len().to_string();
    let mut defaults =
        vec![("Host", address), ("Accept", "*/*"), ("Content-Type", "application/x-www-form-urlencoded")];
    if !is_chunked {
        defaults.push(("Content-Length", &length));
    }
    for (name, value) in defaults {
        if header(&head, name).is_none() {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
    }
    if is_chunked {
        [format!("{head}\r\n{:x}\r\n", body.len()).as_bytes(), body, b"\r\n0\r\n\r\n"].concat()
    } else {
        [head.as_bytes(), b"\r\n", body].concat()
    }
}
