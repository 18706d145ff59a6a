//! HTTP servers on the loopback interface or a socket, which answer as a test tells them to.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::{Arc, Mutex};

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// Path and query.
    pub(crate) target: String,
    /// The headers, in lower case.
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

/// Status and body.
pub(crate) type Response = (u16, Vec<u8>);

pub(crate) struct Mock {
    /// `http://HOST:PORT`, or the path of the socket.
    pub(crate) address: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    pub(crate) fn on_loopback(answer: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        Self::serving(address, move || listener.accept().unwrap().0, answer)
    }

    pub(crate) fn on_socket(path: &Path, answer: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let listener = UnixListener::bind(path).unwrap();
        Self::serving(path.display().to_string(), move || listener.accept().unwrap().0, answer)
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    fn serving<S: Read + Write + Send + 'static>(
        address: String,
        accept: impl Fn() -> S + Send + 'static,
        answer: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::new(Mutex::new(vec![]));
        let (noted, answer) = (Arc::clone(&requests), Arc::new(answer));
        std::thread::spawn(move || {
            loop {
                let (mut stream, noted, answer) = (accept(), Arc::clone(&noted), Arc::clone(&answer));
                std::thread::spawn(move || -> io::Result<()> {
                    let request = read(&mut stream)?;
                    noted.lock().unwrap().push(request.clone());
                    let (status, body) = answer(&request);
                    let headers = "Connection: close\r\nETag: \"1\"\r\nLast-Modified: Sun, 22 Nov 2026 03:00:00 GMT";
                    write!(
                        stream,
                        "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\n{headers}\r\n\r\n",
                        body.len()
                    )?;
                    stream.write_all(&body)
                });
            }
        });
        Self { address, requests }
    }
}

fn read(stream: &mut impl Read) -> io::Result<Request> {
    let (mut reader, mut first, mut head) = (BufReader::new(stream), String::new(), String::new());
    reader.read_line(&mut first)?;
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let head = head.to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let mut words = first.split(' ').map(str::to_owned);
    Ok(Request {
        method: words.next().unwrap_or_default(),
        target: words.next().unwrap_or_default(),
        head,
        body,
    })
}
