//! Why a request to a bucket came to nothing, for people, and whether it is worth another try.

use std::error::Error;
use std::io;

use kbo_core::text::{clip, counted, one_line};

/// Attempts to get a response that makes sense.
const GARBLED: u32 = 3;

/// Why a request came to nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Problem {
    /// The server has refused it.
    Refused {
        /// The status of the response.
        status: u16,
        /// The server's name for the reason, such as `AccessDenied`.
        code: String,
        /// What it says about it.
        message: String,
    },
    /// There was no response, or not all of it.
    Lost {
        /// The address of the server.
        server: String,
        /// The first cause.
        why: String,
    },
    /// TLS has refused the server's certificate.
    Certificate { server: String, why: String },
    /// The response is shorter than it says itself. That tells nothing about the object.
    Short {
        /// Bytes that have arrived.
        sent: u64,
        /// Bytes that were announced.
        of: u64,
    },
    /// What arrived cannot be what was sent.
    Garbled(String),
    /// There is no access key, and the machine's role gives none for this reason.
    Keyless(String),
    /// Anything else.
    Other(String),
}

impl Problem {
    /// What a response other than a success says. Its body is XML, or empty.
    pub(super) fn refused(status: u16, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let between = |name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            let (inner, _) = rest.split_once(&format!("</{name}>"))?;
            Some(clip(&one_line(inner), 300).into_owned())
        };
        Self::Refused {
            status,
            code: between("Code").unwrap_or_default(),
            message: between("Message").unwrap_or_default(),
        }
    }

    /// A request without a complete response.
    pub(super) fn lost(server: &str, error: &dyn Error) -> Self {
        let mut first = error;
        while let Some(cause) = first.source() {
            first = cause;
        }
        let (server, why) = (server.to_owned(), one_line(&first.to_string()).into_owned());
        // The text is OpenSSL's. The HTTP client has no kind for it.
        if why.contains("certificate") {
            return Self::Certificate { server, why };
        }
        Self::Lost { server, why }
    }

    /// The problem behind an error of the library.
    pub(super) fn of(error: &object_store::Error) -> Self {
        let mut at: Option<&(dyn Error + 'static)> = Some(error);
        while let Some(error) = at {
            if let Some(problem) = error.downcast_ref::<Self>() {
                return problem.clone();
            }
            at = error.source();
        }
        // The library could not read the response.
        Self::Garbled(one_line(&kbo_core::run::report::chain(error)).into_owned())
    }

    /// Whether the server is there and has understood the request.
    pub(super) fn is_answer(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status < 500)
    }

    /// Whether the same request may succeed later, after so many garbled responses.
    pub(super) fn passes(&self, garbled: u32) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                matches!(status, 408 | 409 | 429 | 500 | 502 | 503 | 504)
                    || ["RequestTimeout", "SlowDown", "ExpiredToken"].contains(&code.as_str())
            }
            Self::Lost { .. } | Self::Short { .. } => true,
            // If it is garbled each time, it is so on the server's disk.
            Self::Garbled(_) => garbled < GARBLED,
            Self::Certificate { .. } | Self::Keyless(_) | Self::Other(_) => false,
        }
    }

    fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Refused { code, .. } if code == "NoSuchBucket" => io::ErrorKind::Other,
            Self::Refused { code, .. } if code == "InvalidObjectState" => io::ErrorKind::ResourceBusy,
            Self::Refused { status: 404, .. } => io::ErrorKind::NotFound,
            Self::Refused { status: 401 | 403, .. } => io::ErrorKind::PermissionDenied,
            Self::Refused { status: 412, .. } => io::ErrorKind::AlreadyExists,
            // The object ends before the range that was asked for.
            Self::Refused { status: 416, .. } => io::ErrorKind::UnexpectedEof,
            // Alibaba OSS may send this code with status 400.
            Self::Refused { status, code, .. } if *status == 501 || code == "NotImplemented" => {
                io::ErrorKind::Unsupported
            }
            Self::Refused { status: 507, .. } => io::ErrorKind::StorageFull,
            Self::Garbled(_) => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        }
    }
}

/// What a refusal means, and what to do.
fn meaning(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "NoSuchBucket") => "the bucket does not exist: create it, or correct storage.repository",
        (_, "InvalidObjectState") => crate::upkeep::losses::ARCHIVED,
        (_, "InvalidAccessKeyId") => "the server does not know the access key",
        (_, "SignatureDoesNotMatch") => "the secret of the access key is wrong",
        (_, "ExpiredToken") => "the access key has expired",
        (_, "RequestTimeTooSkewed") => "this machine's clock differs from the server's: check the time synchronisation",
        (_, "AuthorizationHeaderMalformed" | "PermanentRedirect" | "TemporaryRedirect") | (300..=399, _) => {
            "the bucket is in another region: set region under [s3]"
        }
        (401 | 403, _) => {
            "the access key is not allowed to do this; docs/object-storage.md lists the permissions that kbo needs"
        }
        (404, _) => "there is no such object",
        (412, _) => "it exists already",
        (429 | 503, _) => "the server is overloaded",
        (501, _) => "the server does not support this",
        (507, _) => "the bucket has no space left",
        (500.., _) => "the server failed",
        _ => "the server refused the request",
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused { status, code, message } => {
                write!(f, "{} (HTTP {status}", meaning(*status, code))?;
                if !code.is_empty() {
                    write!(f, ", {code}: {message}")?;
                }
                f.write_str(")")
            }
            Self::Certificate { server, why } => {
                write!(
                    f,
                    "the certificate of {server} is not trusted: {why}; set ca under [s3]"
                )
            }
            Self::Lost { server, why } => write!(f, "{server} does not answer: {why}"),
            Self::Short { sent, of } => write!(f, "the server sent {} of {of}", counted(*sent, "byte")),
            Self::Keyless(why) => write!(
                f,
                "there is no access key: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or credentials_file under [s3] ({why})",
            ),
            Self::Garbled(why) | Self::Other(why) => f.write_str(why),
        }
    }
}

impl Error for Problem {}

impl From<Problem> for object_store::Error {
    fn from(problem: Problem) -> Self {
        Self::Generic {
            store: "S3",
            source: Box::new(problem),
        }
    }
}

impl From<Problem> for io::Error {
    fn from(problem: Problem) -> Self {
        io::Error::new(problem.kind(), problem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_it_means_and_what_to_do() {
        let body = b"<Error><Code>NoSuchBucket</Code><Message>The specified bucket\ndoes not exist</Message></Error>";
        let problem = Problem::refused(404, body);
        let told = problem.to_string();
        assert!(
            told.contains("create it") && told.contains("HTTP 404") && !told.contains('\n'),
            "{told}"
        );
        assert!(!problem.passes(1) && io::Error::from(problem).kind() != io::ErrorKind::NotFound);
        let missing = Problem::refused(404, b"");
        assert_eq!(io::Error::from(missing).kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn only_what_may_pass_is_tried_again() {
        for (status, passes) in [
            (403, false),
            (404, false),
            (412, false),
            (429, true),
            (500, true),
            (501, false),
            (503, true),
        ] {
            assert_eq!(Problem::refused(status, b"").passes(1), passes, "{status}");
        }
        let lost = |why: &str| Problem::lost("https://s3.example.org", &io::Error::other(why));
        assert!(lost("Connection refused").passes(1));
        let garbled = Problem::Garbled("half of it".to_owned());
        assert!(garbled.passes(1) && !garbled.passes(GARBLED));
        let short = Problem::Short { sent: 1, of: 2 };
        assert!(short.passes(GARBLED) && crate::error::may_pass(&short.into()));
        let distrusted = lost("certificate verify failed");
        assert!(!distrusted.passes(1) && distrusted.to_string().contains("set ca under [s3]"));
    }
}
