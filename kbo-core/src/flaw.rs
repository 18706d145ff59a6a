//! The errors of parsers. They do not know where their input is from, so the caller names that.

macro_rules! flaw {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
        #[serde(transparent)]
        #[error("{0}")]
        pub struct $name(pub String);

        impl From<String> for $name {
            fn from(why: String) -> Self {
                Self(why)
            }
        }

        impl From<$name> for String {
            fn from(flaw: $name) -> Self {
                flaw.0
            }
        }

        impl From<&str> for $name {
            fn from(why: &str) -> Self {
                Self(why.to_owned())
            }
        }
    };
}

flaw! {
    /// Why a value that a person has written is not accepted. They can correct it.
    Invalid
}

flaw! {
    /// Why something that was stored cannot be read: it is missing, damaged, or of another format.
    Defect
}
