//! The VLANs of a port: removes tags from a machine's frames, and adds them to frames for it. Pure.

use std::borrow::Cow;

use super::subnets::SubnetId;

const TAG: [u8; 2] = [0x81, 0];
/// Vendor classes in DHCP requests of firmware.
const FIRMWARE: [&[u8]; 2] = [b"PXEClient", b"HTTPClient"];

#[derive(Debug)]
pub(super) struct Vlans {
    /// By tag, 0 for none.
    subnets: Vec<(u16, SubnetId)>,
    /// Firmware of servers has a setting for the VLAN to boot from. QEMU's has none, so the port does without the tag
    /// until the machine sends one.
    serves_firmware: bool,
}

pub(super) fn tag(frame: &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(*frame.get(12..)?.strip_prefix(&TAG)?.first_chunk()?) & 0xfff)
}

impl Vlans {
    pub(super) fn new(subnets: Vec<(u16, SubnetId)>) -> Self {
        Self { subnets, serves_firmware: false }
    }

    /// Frames with an unknown tag keep it. So machines can add a VLAN among themselves, which has no gateway.
    pub(super) fn receive<'a>(&mut self, frame: &'a [u8]) -> Option<(SubnetId, Cow<'a, [u8]>)> {
        let (tag, (_, first)) = (tag(frame), *self.subnets.first()?);
        self.serves_firmware &= tag.is_none();
        match (tag, self.subnets.iter().find(|(own, _)| *own == tag.unwrap_or(0))) {
            (None, Some((_, subnet))) => Some((*subnet, frame.into())),
            (Some(_), Some((_, subnet))) => {
                Some((*subnet, [frame.get(..12)?, frame.get(16..)?].concat().into()))
            }
            (Some(_), None) => Some((first, frame.into())),
            (None, None) => {
                let has = |text: &&[u8]| frame.windows(text.len()).any(|part| part == *text);
                self.serves_firmware = self.serves_firmware || FIRMWARE.iter().any(has);
                self.serves_firmware.then_some((first, frame.into()))
            }
        }
    }

    /// None if the port is not in the subnet.
    pub(super) fn send<'a>(&self, subnet: SubnetId, frame: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let (position, (own, _)) = self.subnets.iter().enumerate().find(|(_, (_, own))| *own == subnet)?;
        if *own == 0 || tag(frame).is_some() || (self.serves_firmware && position == 0) {
            return Some(frame.into());
        }
        Some([frame.get(..12)?, &TAG, &own.to_be_bytes(), frame.get(12..)?].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tagged_port_carries_no_frames_without_a_tag_or_of_other_subnets() {
        let mut port = Vlans::new(vec![(10, SubnetId(0)), (300, SubnetId(1))]);
        let plain = [&[2; 12][..], &[8, 0, 7]].concat();
        let tagged = [&[2; 12][..], &[0x81, 0, 1, 44, 8, 0, 7]].concat();
        assert_eq!(port.send(SubnetId(1), &plain).unwrap(), tagged);
        assert_eq!(port.receive(&tagged), Some((SubnetId(1), plain.clone().into())));
        assert_eq!(port.receive(&plain), None);
        assert_eq!(port.send(SubnetId(2), &plain), None);
    }
}
