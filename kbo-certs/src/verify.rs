//! Verifies chains with OpenSSL, the only engine for signatures in this crate. Each chain is verified twice, since Java
//! applies other rules.

use der::{AnyRef, Decode as _, Encode as _, Tagged as _};
use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509PurposeId, X509StoreContext, X509VerifyResult};

use crate::certificate::Parsed;

/// The client whose rules apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    /// Java uses only the name and the key of a trusted certificate. Its other restrictions do not count, such as limits
    /// on the authorities below it. Neither does the extended key usage of authorities.
    Java,
    /// OpenSSL itself, as used by librdkafka and Python. All restrictions count, including those of the root.
    Openssl,
}

/// OpenSSL's reason to reject a chain (`X509_V_ERR_...`).
pub(crate) type VerifyFailure = X509VerifyResult;

/// Why a chain could not be put to the test.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error(transparent)]
    Openssl(#[from] ErrorStack),
    #[error(transparent)]
    Der(#[from] der::Error),
}

/// Verifies that a chain, leaf first, leads to one of the anchors. Dates are ignored.
pub(crate) fn verify(
    served: &[Parsed],
    anchors: &[&Parsed],
    client: Client,
) -> Result<Option<VerifyFailure>, Unreadable> {
    let read = |one: &Parsed| X509::from_der(&one.certificate().0);
    let mut store = X509StoreBuilder::new()?;
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
    if client == Client::Openssl {
        store.set_purpose(match served[0].is_for_servers() {
            true => X509PurposeId::SSL_SERVER,
            false => X509PurposeId::SSL_CLIENT,
        })?;
    }
    for anchor in anchors {
        let certificate = read(anchor)?;
        // If the root is missing, the topmost served certificate keeps its restrictions: they apply to clients that trust
        // the root.
        let is_bare = client == Client::Java && !served.contains(anchor);
        store.add_cert(if is_bare {
            name_and_key(&certificate)?
        } else {
            certificate
        })?;
    }
    let mut between = Stack::new()?;
    for one in &served[1..] {
        between.push(read(one)?)?;
    }
    let leaf = read(&served[0])?;
    let answer = X509StoreContext::new()?.init(&store.build(), &leaf, &between, |context| {
        Ok((!context.verify_cert()?).then(|| context.error()))
    });
    forget_errors();
    Ok(answer?)
}

/// The outermost level of a certificate.
#[derive(der::Sequence)]
struct Parts<'a> {
    signed: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    signature: AnyRef<'a>,
}

/// Turns a certificate into that of an authority without restrictions. Its signature then no longer fits, but that of a trusted
/// certificate is never checked. The algorithm has to stay: OpenSSL tells a root by it, and lets only a root issue a certificate with its
/// own serial number.
fn name_and_key(of: &X509) -> Result<X509, Unreadable> {
    const VERSION_3: &[u8] = b"\xa0\x03\x02\x01\x02";
    /// The list of extensions with only a critical `basicConstraints` of `CA:TRUE`.
    const OF_AN_AUTHORITY: &[u8] =
        b"\xa3\x13\x30\x11\x30\x0f\x06\x03\x55\x1d\x13\x01\x01\xff\x04\x05\x30\x03\x01\x01\xff";
    let whole = of.to_der()?;
    let mut parts = Parts::from_der(&whole)?;
    // The version, the unique ids and the extensions are the only fields with tags of their own.
    let mut fields: Vec<AnyRef<'_>> = parts.signed.decode_as()?;
    fields.retain(|field| !field.tag().is_context_specific());
    fields.insert(0, AnyRef::from_der(VERSION_3)?);
    fields.push(AnyRef::from_der(OF_AN_AUTHORITY)?);
    let signed = fields.to_der()?;
    parts.signed = AnyRef::from_der(&signed)?;
    Ok(X509::from_der(&parts.to_der()?)?)
}

/// Clears OpenSSL's error queue of this thread. Otherwise the next TLS handshake on the thread would take these errors
/// for its own.
pub(crate) fn forget_errors() {
    drop(ErrorStack::get());
}
