//! Gives the loopback interface further addresses, as `ip address add` does. Kafka's images do not have that program.

use std::io;
use std::net::IpAddr;

use rustix::net::{RecvFlags, SendFlags, recv, send};

/// Adds an address, unless the interface has it. The layout of the request is that of rtnetlink(7).
pub(super) fn add(address: IpAddr) -> io::Result<()> {
    const RTM_NEWADDR: u16 = 20;
    /// `NLM_F_REQUEST | NLM_F_ACK | NLM_F_REPLACE | NLM_F_CREATE`
    const FLAGS: u16 = 0x505;
    const IFA_LOCAL: u16 = 2;
    /// The index of `lo` in every network namespace.
    const LOOPBACK: u32 = 1;
    let (family, octets, length): (u8, _, u8) = match address {
        IpAddr::V4(address) => (2, address.octets().to_vec(), 4),
        IpAddr::V6(address) => (10, address.octets().to_vec(), 16),
    };
    let request = [
        &(28 + u32::from(length)).to_ne_bytes()[..],
        &RTM_NEWADDR.to_ne_bytes(),
        &FLAGS.to_ne_bytes(),
        &[0; 8],
        &[family, length * 8, 0, 0],
        &LOOPBACK.to_ne_bytes(),
        &(4 + u16::from(length)).to_ne_bytes(),
        &IFA_LOCAL.to_ne_bytes(),
        &octets,
    ];
    let kernel = kbo_disk::system::linux::routing_socket()?;
    send(&kernel, &request.concat(), SendFlags::empty())?;
    let mut answer = [0; 128];
    recv(&kernel, &mut answer, RecvFlags::empty())?;
    match i32::from_ne_bytes([answer[16], answer[17], answer[18], answer[19]]) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}
