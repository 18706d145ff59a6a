//! Verifies chains with OpenSSL, the only engine for signatures in this crate. Each chain is verified twice, since Java
//! applies other rules.

use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::stack::Stack;
use openssl::x509::extension::BasicConstraints;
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

/// Verifies that a chain, leaf first, leads to one of the anchors. Dates are ignored.
pub(crate) fn verify(
    served: &[Parsed],
    anchors: &[&Parsed],
    client: Client,
) -> Result<Option<VerifyFailure>, ErrorStack> {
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
    answer
}

/// Creates a certificate that has only the identity (name, issuer, serial number) and the key of another one.
fn name_and_key(of: &X509) -> Result<X509, ErrorStack> {
    let mut bare = X509::builder()?;
    bare.set_version(2)?;
    bare.set_subject_name(of.subject_name())?;
    bare.set_issuer_name(of.issuer_name())?;
    bare.set_serial_number(of.serial_number())?;
    bare.set_not_before(of.not_before())?;
    bare.set_not_after(&*Asn1Time::from_unix(4_102_444_800)?)?;
    let key = of.public_key()?;
    bare.set_pubkey(&key)?;
    bare.append_extension(BasicConstraints::new().critical().ca().build()?)?;
    // The signature of a trusted certificate is never checked, but there must be one.
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?;
    let anybody = PKey::from_ec_key(EcKey::generate(&curve)?)?;
    bare.sign(&anybody, MessageDigest::sha256())?;
    Ok(bare.build())
}

/// Clears OpenSSL's error queue of this thread. Otherwise the next TLS handshake on the thread would take these errors
/// for its own.
pub(crate) fn forget_errors() {
    drop(ErrorStack::get());
}
