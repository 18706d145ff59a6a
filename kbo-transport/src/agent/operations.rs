//! The messages, the client's ports and the agent's dispatch, as they follow from the table in [`kbo_core::ports::operations`]. Adding an
//! operation changes nothing here.

use kbo_core::agent::{Agent, Host, Operation};
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::data::reuse::{ReuseReport, ReuseRequest};
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource, CutKey};
use serde::{Deserialize, Serialize};

use super::client::{RemoteNode, WRONG_REPLY, violation};
use super::files::Files;
use crate::carriers::Carrier;

/// Puts the result of an operation into a variant of [`Reply`].
macro_rules! into_reply {
    (Done, $result:expr) => {
        $result.map(|()| Reply::Done)
    };
    ($Reply:ident, $result:expr) => {
        $result.map(|value| Reply::$Reply(value.into()))
    };
}

/// Takes it out again.
macro_rules! from_reply {
    (Done, $reply:expr) => {
        matches!($reply, Reply::Done).then_some(())
    };
    (Facts, $reply:expr) => {
        if let Reply::Facts(facts) = $reply {
            Some(*facts)
        } else {
            None
        }
    };
    ($Reply:ident, $reply:expr) => {
        if let Reply::$Reply(value) = $reply {
            Some(value)
        } else {
            None
        }
    };
}

macro_rules! protocol {
    ($($Port:ident {
        $($(#[$doc:meta])+ fn $method:ident($($arg:ident: $Arg:ty)?) -> $Out:ty {
            $Op:ident $(($Sent:ty))? -> $Reply:ident $(($Received:ty))?, agent $(.$server:ident)+($($passed:expr)?)
        })*
        $(custom fn $custom:ident($($custom_arg:ident: $CustomArg:ty),*) -> $CustomOut:ty = $handler:ident;)*
    })*) => {
        /// A request for an operation. Corresponds to the methods of the port.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Request {
            $($($(#[$doc])+ $Op $(($Sent))?,)*)*
            /// `archive`. Data frames precede the reply.
            Archive(ArchiveRequest),
            /// `archive` into a sink that has a key to cut by. Queries and data frames precede the reply.
            ArchiveChunks(ArchiveRequest, CutKey),
            /// `stage`. Data frames follow, and then `End` or `Abort`.
            Stage(StageRequest),
        }

        /// The result of an operation.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Reply {
            /// Answers the frames `Open` and `Goodbye`, and requests without a result.
            Done,
            $($($(#[doc = concat!("The result of `", stringify!($method), "`.")] $Reply($Received),)?)*)*
            /// Answers [`Request::Archive`] and [`Request::ArchiveChunks`], after the data.
            Archive(ArchiveReport),
            /// Answers [`Request::Stage`].
            Stage(StageReport),
        }

        impl Request {
            /// The operation that this requests.
            pub fn operation(&self) -> Operation {
                match self {
                    $($(Request::$Op { .. } => Operation::$Op,)*)*
                    Request::Archive(_) | Request::ArchiveChunks(..) => Operation::Archive,
                    Request::Stage(_) => Operation::Stage,
                }
            }

            /// Performs an operation without bulk data.
            ///
            /// # Errors
            /// Those of the operation.
            pub async fn perform<H: Host>(self, agent: &mut Agent<H>) -> Result<Reply, NodeError> {
                match self {
                    $($(Request::$Op $(($arg))? => into_reply!($Reply, agent $(.$server)+($($passed)?).await),)*)*
                    _ => Err(NodeError::new(NodeErrorKind::Agent, "this operation needs a stream")),
                }
            }
        }

        $(#[async_trait::async_trait]
        impl<C: Carrier + 'static> $Port for RemoteNode<C> {
            $(async fn $method(&self $(, $arg: $Arg)?) -> Result<$Out, NodeError> {
                let reply = self.call(Request::$Op $(($arg.to_owned().into()))?).await?;
                from_reply!($Reply, reply).ok_or_else(|| violation(WRONG_REPLY))
            })*
            $(async fn $custom(&self $(, $custom_arg: $CustomArg)*) -> Result<$CustomOut, NodeError> {
                self.$handler($($custom_arg),*).await
            })*
        })*
    };
}

kbo_core::wire_operations!(protocol);
