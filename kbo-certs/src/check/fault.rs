//! Explains why a chain does not verify.

use crate::verify::VerifyFailure;

/// The problem, and its remedy.
pub(super) struct Fault {
    pub(super) what: &'static str,
    pub(super) remedy: &'static str,
}

pub(super) const INTERMEDIATES: &str =
    "add the authority's intermediate certificates to the folder (the ACME client's ca or fullchain file)";
const REISSUE: &str = "request a new certificate, and use the chain that comes with it";
const OTHER_AUTHORITY: &str =
    "request the certificate from an authority that may issue it; ask its operator about the restrictions";

/// The certificates of the chain are never valid at the same time.
pub(super) const NEVER: Fault = Fault {
    what: "its certificates are never all valid at the same time",
    remedy: "use a certificate and a chain that were issued together: the latest from the ACME client",
};

/// The chain could not be parsed.
pub(super) const MALFORMED: Fault = Fault {
    what: "one of its certificates is malformed (for details, try `openssl x509 -in FILE -noout -text`)",
    remedy: REISSUE,
};

impl From<VerifyFailure> for Fault {
    /// Maps the numbers of OpenSSL's `X509_V_ERR_...`, which are stable.
    fn from(failure: VerifyFailure) -> Self {
        let (what, remedy) = match failure.as_raw() {
            // INVALID_CA, INVALID_NON_CA
            79 | 37 => (
                "one of its certificates has signed another one but does not belong to an authority",
                OTHER_AUTHORITY,
            ),
            // PATH_LENGTH_EXCEEDED
            25 => (
                "one of its authorities does not allow this many authorities below it (pathLenConstraint)",
                OTHER_AUTHORITY,
            ),
            // PERMITTED_VIOLATION to UNSUPPORTED_NAME_SYNTAX
            47..=53 => (
                "one of its authorities may not issue certificates for these names (nameConstraints)",
                OTHER_AUTHORITY,
            ),
            // INVALID_PURPOSE
            26 => (
                "one of its authorities may not issue certificates for this purpose (its extended key usage)",
                OTHER_AUTHORITY,
            ),
            // KEYUSAGE_NO_CERTSIGN
            32 => (
                "one of its authorities may not sign certificates (its key usage)",
                OTHER_AUTHORITY,
            ),
            // UNHANDLED_CRITICAL_EXTENSION
            34 => (
                "one of its certificates has an unknown critical extension, which most clients reject",
                "request a new certificate without this extension",
            ),
            // UNSUPPORTED_SIGNATURE_ALGORITHM
            76 => (
                "one of its certificates has an unknown signature algorithm",
                "request a new certificate that is signed by RSA or ECDSA with SHA-256, SHA-384 or SHA-512",
            ),
            // UNABLE_TO_DECRYPT_CERT_SIGNATURE, CERT_SIGNATURE_FAILURE, SIGNATURE_ALGORITHM_MISMATCH, ..._INCONSISTENCY
            4 | 7 | 77 | 78 => (
                "one of its signatures does not match the issuer: a certificate was altered, or the authority has changed its key",
                REISSUE,
            ),
            // UNABLE_TO_GET_ISSUER_CERT, ..._LOCALLY, UNABLE_TO_VERIFY_LEAF_SIGNATURE, and the self-signed ones
            2 | 18..=21 => ("it does not lead to a trusted authority", INTERMEDIATES),
            // CERT_CHAIN_TOO_LONG
            22 => (
                "it is too long for clients",
                "request the certificate from an authority closer to the root",
            ),
            // EC_KEY_EXPLICIT_PARAMS
            94 => (
                "one of its keys has explicit curve parameters instead of a named curve",
                "request a certificate for a key on a named curve",
            ),
            _ => return MALFORMED,
        };
        Self { what, remedy }
    }
}
