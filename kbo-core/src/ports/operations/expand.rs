//! What follows from the table of operations. Adding an operation changes nothing here.

/// Reads the table. Expands to [`Operation`](super::Operation), [`Asked`](super::Asked), the deadlines, the ports of every decorator, and
/// a macro for the protocol.
macro_rules! operations {
    ($($Port:ident {
        $(
            $(#[$doc:meta])+
            fn $method:ident($($arg:ident: $Arg:ty)?) -> $Out:ty {
                wire: $Op:ident $(($Sent:ty))? -> $Reply:ident $(($Received:ty))?, log: $name:literal,
                serve: agent $(.$server:ident)+($($passed:expr)?), repeatable: $repeatable:literal,
                deadline $(($seen:ident: &$Seen:ty))?: $deadline:expr,
                $(then: $observer:ident,)?
            }
        )*
        $(custom fn $custom:ident($($custom_arg:ident: $CustomArg:ty),*) -> $CustomOut:ty = $handler:ident;)*
    })*) => {
        /// An operation that a client can request.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Operation {
            $($($(#[$doc])+ $Op,)*)*
            /// Streams a snapshot as an archive.
            Archive,
            /// Unpacks an archive beside the live directories.
            Stage,
        }

        /// The operation, with its request if a decorator depends on it. Archive streams have their own methods.
        #[derive(Debug, Clone, Copy)]
        pub enum Asked<'a> {
            $($($(#[$doc])+ $Op $((&'a $Seen))?,)*)*
            /// Releases the lease and closes the connection.
            Release,
        }

        impl Asked<'_> {
            #[expect(unused_variables, reason = "only decorators depend on the request of `files`")]
            pub(super) fn deadline(self) -> Deadline {
                match self {
                    $($(Asked::$Op $(($seen))? => $deadline,)*)*
                    Asked::Release => Asked::EndLease.deadline(),
                }
            }

            /// The name of the port's method.
            pub fn method(self) -> &'static str {
                match self {
                    $($(Asked::$Op { .. } => stringify!($method),)*)*
                    Asked::Release => "release",
                }
            }
        }

        impl Operation {
            /// Whether it can be sent again if its result is unknown: it does not depend on the connection, and repeating it
            /// changes nothing. For `Files` this depends on the request, so the caller decides.
            pub fn may_be_repeated(self) -> bool {
                match self {
                    $($(Operation::$Op => $repeatable,)*)*
                    Operation::Archive | Operation::Stage => false,
                }
            }

            /// Name for logs.
            pub fn name(self) -> &'static str {
                match self {
                    $($(Operation::$Op => $name,)*)*
                    Operation::Archive => "archive",
                    Operation::Stage => "stage",
                }
            }
        }

        $(#[async_trait::async_trait]
        impl<D: Decorator> $Port for D {
            $(async fn $method(&self $(, $arg: $Arg)?) -> Result<$Out, NodeError> {
                let answer = self.pass(Asked::$Op $(($seen))?, &|| self.inner().$method($($arg)?)).await?;
                $(self.$observer(&answer);)?
                Ok(answer)
            })*
            $(async fn $custom(&self $(, $custom_arg: $CustomArg)*) -> Result<$CustomOut, NodeError> {
                self.$handler($($custom_arg),*).await
            })*
        })*

        /// Calls a macro with the columns that the agent's protocol needs.
        #[macro_export]
        macro_rules! wire_operations {
            ($then:ident) => {
                $then! { $($Port {
                    $($(#[$doc])+ fn $method($($arg: $Arg)?) -> $Out {
                        $Op $(($Sent))? -> $Reply $(($Received))?, agent $(.$server)+($($passed)?)
                    })*
                    $(custom fn $custom($($custom_arg: $CustomArg),*) -> $CustomOut = $handler;)*
                })* }
            };
        }
    };
}

pub(super) use operations;
