//! The switch's side of LACP (IEEE 802.1AX): it agrees to each request.

use crate::Network;

/// The type of slow protocols, the subtype of LACP and its version.
const KIND: [u8; 4] = [0x88, 0x09, 1, 1];
const DESTINATION: [u8; 6] = [0x01, 0x80, 0xc2, 0, 0, 2];
const LENGTH: usize = 124;
const PRIORITY: [u8; 2] = [0x80, 0];
/// Active, aggregatable, in sync, collecting, distributing, and with a short timeout. The machine then sends each second,
/// so the switch needs no timer.
const STATE: u8 = 0x3f;
const COLLECTING: u8 = 0x10;

/// System, key, port and state of a machine's NIC.
#[derive(Debug, Clone, Copy)]
pub(super) struct Actor([u8; 18]);

impl Actor {
    pub(super) fn of(frame: &[u8]) -> Option<Self> {
        Some(Self(*frame.get(12..)?.strip_prefix(&KIND)?.strip_prefix(&[1, 20])?.first_chunk()?))
    }

    /// Whether the NIC accepts frames.
    pub(super) fn is_collecting(self) -> bool {
        self.0[14] & COLLECTING != 0
    }

    pub(super) fn answer(self, key: u16, port: u16) -> Vec<u8> {
        let system = Network::GATEWAY_MAC.0;
        let own =
            [&PRIORITY[..], &system, &key.to_be_bytes(), &PRIORITY, &port.to_be_bytes(), &[STATE, 0, 0, 0]]
                .concat();
        let mut frame =
            [&DESTINATION[..], &system, &KIND, &[1, 20], &own, &[2, 20], &self.0, &[3, 16]].concat();
        frame.resize(LENGTH, 0);
        frame
    }
}
