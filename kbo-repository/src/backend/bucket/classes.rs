//! Notices the objects that a lifecycle rule has moved to an archive class. The server lists them and knows their checksums, but does
//! not hand them out. The library drops the class from the responses, so it is read on their way.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::{Mutex, MutexGuard};

/// The classes whose objects have to be restored first. `GLACIER_IR` is not among them.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// The names of the archived objects, as the last response about each has told.
#[derive(Debug, Clone, Default)]
pub(super) struct Archived(Arc<Mutex<HashSet<String>>>);

impl Archived {
    fn names(&self) -> MutexGuard<'_, HashSet<String>> {
        self.0.lock()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names().contains(name)
    }

    fn set(&self, key: &str, is_archived: bool) {
        let name = key.rsplit('/').next().unwrap_or(key);
        if is_archived {
            self.names().insert(name.to_owned());
        } else {
            self.names().remove(name);
        }
    }

    fn read_listing(&self, xml: &str) {
        for object in xml.split("<Contents>").skip(1) {
            let field = |name: &str| {
                let (_, rest) = object.split_once(&format!("<{name}>"))?;
                rest.split('<').next()
            };
            let is_archived = field("StorageClass").is_some_and(|class| ARCHIVE_CLASSES.contains(&class));
            self.set(field("Key").unwrap_or_default(), is_archived);
        }
    }

    /// Watches the responses that come through a connector.
    pub(super) fn watching<C>(&self, inner: C) -> Watching<C> {
        let archived = self.clone();
        Watching { inner, archived }
    }
}

/// A connector, or its client, whose responses are read.
#[derive(Debug)]
pub(super) struct Watching<T> {
    inner: T,
    archived: Archived,
}

impl<C: HttpConnector> HttpConnector for Watching<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.archived.watching(self.inner.connect(options)?)))
    }
}

#[async_trait]
impl HttpService for Watching<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (uri, is_head) = (request.uri().clone(), request.method() == "HEAD");
        let response = self.inner.execute(request).await?;
        if is_head {
            let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
            let is_of_class = header("x-amz-storage-class").is_some_and(|class| ARCHIVE_CLASSES.contains(&class));
            // Intelligent-Tiering keeps its class when it archives an object.
            self.archived
                .set(uri.path(), is_of_class || header("x-amz-archive-status").is_some());
        }
        if !uri.query().is_some_and(|query| query.contains("list-type")) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let listing = body.bytes().await?;
        self.archived.read_listing(&String::from_utf8_lossy(&listing));
        Ok(HttpResponse::from_parts(head, listing.into()))
    }
}
