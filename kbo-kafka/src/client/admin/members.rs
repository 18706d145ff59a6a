//! Removes the members that a backup has left in its groups, and gives empty groups a new period.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{DescribeGroupsRequest, GroupId, JoinGroupRequest, LeaveGroupRequest};

use super::protocols::Protocol;
use super::{Broker, owned, single, structs, text};
use crate::client::connection::{Attempt, ClientError};

/// The assignors of the usual clients. A consumer that joins a group together with kbo fails unless they have one in common.
const ASSIGNORS: &str = "range roundrobin sticky cooperative-sticky stream RoundRobinAssigner";
/// A subscription of version 0, to no topics and without user data.
const NO_TOPICS: &[u8] = &[0, 0, 0, 0, 0, 0, 255, 255, 255, 255];
/// The default of the Java client, which every broker has to accept.
const SESSION_MS: i32 = 45_000;
/// A little more than the default of `group.initial.rebalance.delay.ms`.
const REBALANCE: Duration = Duration::from_secs(4);
const LOOK: Duration = Duration::from_millis(5);

/// A member's id, and the instance id of a static one.
type Member = (String, Option<String>);

/// A group of the classic protocol. Kafka calls those of other protocols dead.
struct Classic {
    state: String,
    /// Empty if its consumers have never subscribed.
    protocol: String,
    members: Vec<Member>,
}

impl Broker {
    /// Removes all members from a group of this type. Those that are alive join again.
    pub(super) fn dismiss(&mut self, group: &str, kind: &str) -> Result<(), ClientError> {
        let Some(protocol) = Protocol::of(kind) else {
            let members = self.classic(group)?.members;
            return self.leave(group, members);
        };
        for member in self.members(protocol, group)? {
            let code = self.last_heartbeat(protocol, group, &member)?;
            self.has_left(group, code)?;
        }
        Ok(())
    }

    /// Joins an empty classic group and leaves it again. Its offsets expire by the time at which it has become empty, whatever is committed.
    pub(super) fn visit(&mut self, attempt: &Attempt<'_>, group: &str) -> Result<(), ClientError> {
        let is_due = |found: Classic| found.state == "Empty" && found.protocol == "consumer";
        if !is_due(self.classic(group)?) {
            return Ok(());
        }
        let (acls, id) = (self.acls, OnceLock::new());
        // Kafka answers the second request only once the group has rebalanced, or the member has left.
        let join = || {
            let mut guest = Broker::connect(attempt, acls)?;
            let (mut code, given) = guest.join(group, "")?;
            if code == ResponseError::MemberIdRequired.code() {
                code = guest.join(group, id.get_or_init(|| given))?.0;
            }
            // A consumer with another assignor has come first, so the group is in use.
            if code == ResponseError::InconsistentGroupProtocol.code() {
                return Ok(());
            }
            guest.has_left(group, code)
        };
        std::thread::scope(|scope| {
            let joining = scope.spawn(join);
            let is_guest = |(member, _): &Member| Some(member) == id.get();
            while !joining.is_finished() && !self.classic(group)?.members.iter().any(is_guest) {
                std::thread::sleep(LOOK);
            }
            self.leave(group, Vec::from_iter(id.get().map(|id| (id.clone(), None))))?;
            let joined = joining.join();
            joined.unwrap_or_else(|_| Err(ClientError::NotYet("a thread died".to_owned())))
        })
    }

    /// Waits until visited groups have ended the rebalance, during which they take no offsets.
    pub(super) fn await_empty<'g>(&mut self, groups: impl IntoIterator<Item = &'g String>) {
        let until = Instant::now() + REBALANCE;
        let is_left = |found: Classic| found.state == "PreparingRebalance" && found.members.is_empty();
        for group in groups {
            while Instant::now() < until && self.classic(group).is_ok_and(is_left) {
                std::thread::sleep(LOOK * 10);
            }
        }
    }

    fn classic(&mut self, group: &str) -> Result<Classic, ClientError> {
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
        let (code, found) = self.call(&request, |r, _| {
            single(r, |r| {
                let (code, _group, state, protocol, _assignor) =
                    (r.i16()?, r.string()?, owned(r)?, owned(r)?, r.string()?);
                let members = structs(r, |r| {
                    let member = (owned(r)?, r.string()?.map(str::to_owned));
                    // Its client, its host, its subscription and its assignment.
                    let _ = (r.string()?, r.string()?, r.bytes()?, r.bytes()?);
                    Ok(member)
                })?;
                let _operations = r.i32()?;
                Ok((
                    code,
                    Classic {
                        state,
                        protocol,
                        members,
                    },
                ))
            })
        })?;
        self.check(&format!("DescribeGroups of {group}"), code, "")
            .map(|()| found)
    }

    /// Returns the error code and the member's id.
    fn join(&mut self, group: &str, member: &str) -> Result<(i16, String), ClientError> {
        let assignor = |name| {
            JoinGroupRequestProtocol::default()
                .with_name(text(name))
                .with_metadata(Bytes::from_static(NO_TOPICS))
        };
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_member_id(text(member))
            .with_session_timeout_ms(SESSION_MS)
            // If kbo dies here, no consumer waits longer than this for it.
            .with_rebalance_timeout_ms(1000)
            .with_protocol_type(text("consumer"))
            .with_protocols(ASSIGNORS.split(' ').map(assignor).collect());
        self.call(&request, |r, _| {
            let (code, _generation, _assignor, _leader) = (r.i16()?, r.i32()?, r.string()?, r.string()?);
            Ok((code, owned(r)?))
        })
    }

    fn leave(&mut self, group: &str, members: Vec<Member>) -> Result<(), ClientError> {
        if members.is_empty() {
            return Ok(());
        }
        let identity = |(id, instance): Member| {
            MemberIdentity::default()
                .with_member_id(text(&id))
                .with_group_instance_id(instance.as_deref().map(text))
        };
        let request = LeaveGroupRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_members(members.into_iter().map(identity).collect());
        let (code, codes) = self.call(&request, |r, _| {
            Ok((r.i16()?, structs(r, |r| Ok((r.string()?, r.string()?, r.i16()?).2))?))
        })?;
        let mut codes = codes.into_iter().chain([code]);
        codes.try_for_each(|code| self.has_left(group, code))
    }

    /// Fails unless the code is 0, or says that the member is gone already.
    fn has_left(&self, group: &str, code: i16) -> Result<(), ClientError> {
        if code == ResponseError::UnknownMemberId.code() {
            return Ok(());
        }
        self.check(&format!("a change to the members of {group}"), code, "")
    }
}
