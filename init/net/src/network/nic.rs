//! Selects the NIC if the config does not name one. Bridges and pod interfaces are Ethernet, too, but have no
//! device.

use std::fmt;
use std::time::Duration;

use machine_config::mac::Mac;

/// Carriers appear one after the other.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// How long a USB NIC waits for the driver or the link of another NIC. A management controller is ready long before both.
const USB_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nic {
    pub index: u32,
    pub name: String,
    /// The NIC's own address, also while it has that of a bond.
    pub mac: Mac,
    /// Physical or virtual hardware.
    pub has_device: bool,
    /// An interface other than a bond uses this one. On Hyper-V, a virtual function has the same MAC address as its master, and may
    /// disappear.
    pub has_master: bool,
    /// Always false while the interface is down.
    pub has_carrier: bool,
    pub device: Device,
}

/// The hardware behind a NIC.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Device {
    pub pci: Option<String>,
    pub driver: Option<String>,
    /// Management controllers of servers appear as USB NICs with a carrier.
    pub is_usb: bool,
}

impl fmt::Display for Nic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.mac)?;
        self.device.pci.iter().chain(&self.device.driver).try_for_each(|word| write!(f, " {word}"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoNic {
    #[error("no NIC has the MAC address {wanted}; found: {}", list(.found))]
    NotFound { wanted: Mac, found: Vec<Nic> },
    #[error("no NIC is left for the network {network}: compare its `cards` with {}", list(.found))]
    NoMatch { network: String, found: Vec<Nic> },
    #[error("the machine has no Ethernet NIC")]
    None,
    #[error("no NIC has a carrier, so no cable leads to a switch: {}", list(.0))]
    NoCarrier(Vec<Nic>),
}

fn list(nics: &[Nic]) -> String {
    if nics.is_empty() {
        return "none".to_owned();
    }
    nics.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Sources that name a NIC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hints {
    /// From the config. No other NIC is used.
    pub configured: Option<Mac>,
    /// The machine booted from this one.
    pub booted: Option<Mac>,
    /// The machine used this one before its last boot.
    pub used: Option<Mac>,
    /// The config's `cards` have selected the NICs.
    pub has_cards: bool,
}

impl Hints {
    /// Whether the NIC may lead only to the server's management controller.
    pub(crate) fn is_unnamed_usb(self, nic: &Nic) -> bool {
        nic.device.is_usb && !self.has_cards && ![self.configured, self.booted].contains(&Some(nic.mac))
    }
}

/// The NICs that may lead to the cluster. The most likely one is the first.
pub fn candidates(nics: &[Nic], hints: Hints) -> Result<Vec<Nic>, NoNic> {
    let mut found: Vec<Nic> =
        nics.iter().filter(|nic| hints.configured.is_none_or(|mac| nic.mac == mac)).cloned().collect();
    found.sort_by_key(|nic| {
        let is = |mac: Option<Mac>| mac == Some(nic.mac);
        (
            !nic.has_device,
            nic.has_master,
            !is(hints.booted),
            hints.is_unnamed_usb(nic),
            !is(hints.used),
            nic.index,
        )
    });
    let Some(first) = found.first() else {
        return Err(match hints.configured {
            Some(wanted) => NoNic::NotFound { wanted, found: nics.to_vec() },
            None => NoNic::None,
        });
    };
    let only_one = hints.configured.is_some() || hints.booted == Some(first.mac);
    let kind = |nic: &Nic| (nic.has_device, nic.has_master);
    let best = kind(first);
    found.retain(|nic| kind(nic) == best);
    found.truncate(if only_one { 1 } else { usize::MAX });
    Ok(found)
}

/// Selects the NIC for a static address. `settled` is the time since a carrier appeared or disappeared. `Ok(None)` says to
/// wait.
pub(crate) fn choose(candidates: &[Nic], hints: Hints, settled: Duration) -> Result<Option<&Nic>, NoNic> {
    let (usb, others): (Vec<&Nic>, Vec<&Nic>) = candidates.iter().partition(|nic| hints.is_unnamed_usb(nic));
    // Earlier versions remembered USB NICs beside others, rightly or not. The others' carriers tell which it was.
    let used_usb = usb.iter().any(|nic| hints.used == Some(nic.mac));
    let needs_usb = others.is_empty() || used_usb && others.iter().all(|nic| !nic.has_carrier);
    if usb.is_empty() || !needs_usb {
        return choose_among(&others, hints, settled);
    }
    if settled < USB_AFTER && !(used_usb && others.is_empty()) {
        return Ok(None);
    }
    choose_among(&usb, hints, settled)
}

fn choose_among<'a>(
    candidates: &[&'a Nic],
    hints: Hints,
    settled: Duration,
) -> Result<Option<&'a Nic>, NoNic> {
    let first = *candidates.first().ok_or(NoNic::None)?;
    let is_only = candidates.len() == 1;
    // The driver of the expected one may be loaded last.
    let expected = hints.configured.or(hints.booted).or(hints.used);
    if expected.is_none_or(|mac| first.mac == mac) && (is_only || first.has_carrier) {
        return Ok(Some(first));
    }
    if settled < SETTLED_AFTER {
        return Ok(None);
    }
    // After a power cut, switches start more slowly than machines, and each at its own speed: the NIC that was right
    // before stays so, also if another one has a carrier.
    if is_only || hints.used == Some(first.mac) {
        return Ok(Some(first));
    }
    let connected = candidates.iter().copied().find(|nic| nic.has_carrier);
    connected.map(Some).ok_or_else(|| NoNic::NoCarrier(candidates.iter().copied().cloned().collect()))
}

/// The NICs on which DHCP asks for any address. A management controller would offer one of its own network.
pub(crate) fn without_usb(mut candidates: Vec<Nic>, hints: Hints) -> Vec<Nic> {
    if !candidates.iter().all(|nic| hints.is_unnamed_usb(nic)) {
        candidates.retain(|nic| !hints.is_unnamed_usb(nic));
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::ZERO;

    fn mac(last: u8) -> Mac {
        Mac([2, 0, 0, 0, 0, last])
    }

    /// Named after its index.
    fn nic(index: u8, has_carrier: bool) -> Nic {
        Nic {
            device: Device::default(),
            index: index.into(),
            name: format!("eth{index}"),
            mac: mac(index),
            has_device: true,
            has_master: false,
            has_carrier,
        }
    }

    fn usb(index: u8) -> Nic {
        Nic { device: Device { is_usb: true, ..Device::default() }, ..nic(index, true) }
    }

    fn chosen(nics: &[Nic], hints: Hints, settled: Duration) -> Result<Option<u32>, NoNic> {
        let candidates = candidates(nics, hints)?;
        Ok(choose(&candidates, hints, settled)?.map(|nic| nic.index))
    }

    #[test]
    fn the_configured_nic_is_chosen() {
        let hints =
            Hints { configured: Some(mac(3)), booted: Some(mac(2)), used: Some(mac(2)), has_cards: false };
        assert_eq!(chosen(&[nic(2, true), nic(3, false)], hints, SHORT), Ok(Some(3)));
    }

    #[test]
    fn the_nic_that_the_machine_booted_from_is_chosen() {
        let hints = Hints { booted: Some(mac(3)), used: Some(mac(2)), ..Hints::default() };
        assert_eq!(chosen(&[nic(2, true), nic(3, true)], hints, SHORT), Ok(Some(3)));
        assert_eq!(candidates(&[nic(2, true), nic(3, true)], hints).unwrap().len(), 1);
    }

    #[test]
    fn a_nic_with_a_carrier_is_chosen() {
        let nics = [nic(2, false), nic(3, true)];
        assert_eq!(chosen(&nics, Hints::default(), SHORT), Ok(None), "the first one may need a moment");
        assert_eq!(chosen(&nics, Hints::default(), SETTLED_AFTER), Ok(Some(3)));
        assert_eq!(chosen(&[nic(2, true), nic(3, true)], Hints::default(), SHORT), Ok(Some(2)));
    }

    #[test]
    fn the_nic_of_the_last_boot_may_appear_late() {
        let used = Hints { used: Some(mac(3)), ..Hints::default() };
        assert_eq!(chosen(&[nic(2, true)], used, SHORT), Ok(None));
        assert_eq!(chosen(&[nic(2, true), nic(3, true)], used, SHORT), Ok(Some(3)));
        assert_eq!(chosen(&[nic(2, true)], used, SETTLED_AFTER), Ok(Some(2)), "it was replaced");
    }

    #[test]
    fn without_a_carrier_the_nic_of_the_last_boot_is_chosen() {
        let nics = [nic(2, false), nic(3, false)];
        let used = Hints { used: Some(mac(3)), ..Hints::default() };
        assert_eq!(chosen(&nics, used, SETTLED_AFTER), Ok(Some(3)));
        let error = chosen(&nics, Hints::default(), SETTLED_AFTER).unwrap_err();
        assert!(error.to_string().ends_with("eth2 02:00:00:00:00:02, eth3 02:00:00:00:00:03"), "{error}");
        assert_eq!(chosen(&nics[..1], Hints::default(), SHORT), Ok(Some(2)), "there is no choice");
    }

    #[test]
    fn the_nic_of_the_last_boot_stays_while_only_another_one_has_a_carrier() {
        let used = Hints { used: Some(mac(3)), ..Hints::default() };
        assert_eq!(chosen(&[nic(2, true), nic(3, false)], used, Duration::MAX), Ok(Some(3)));
    }

    #[test]
    fn a_usb_nic_is_not_chosen_while_another_one_waits_for_its_link() {
        for settled in [SHORT, Duration::MAX] {
            assert_eq!(chosen(&[usb(2), nic(3, false)], Hints::default(), settled), Ok(Some(3)));
        }
        let nics = [usb(2), nic(3, false), nic(4, false)];
        assert!(matches!(chosen(&nics, Hints::default(), Duration::MAX), Err(NoNic::NoCarrier(_))));
    }

    #[test]
    fn a_named_usb_nic_is_chosen_at_once() {
        let (named, none) = (Some(mac(2)), Hints::default());
        for hints in [Hints { configured: named, ..none }, Hints { booted: named, ..none }] {
            assert_eq!(chosen(&[nic(1, true), usb(2)], hints, SHORT), Ok(Some(2)));
        }
        assert_eq!(chosen(&[usb(2)], Hints { has_cards: true, ..none }, SHORT), Ok(Some(2)));
    }

    #[test]
    fn a_usb_nic_alone_waits_for_other_drivers_at_its_first_boot() {
        assert_eq!(chosen(&[usb(2)], Hints::default(), SETTLED_AFTER), Ok(None));
        assert_eq!(chosen(&[usb(2)], Hints::default(), USB_AFTER), Ok(Some(2)));
        assert_eq!(chosen(&[usb(2)], Hints { used: Some(mac(2)), ..Hints::default() }, SHORT), Ok(Some(2)));
    }

    #[test]
    fn a_remembered_usb_nic_stays_only_if_no_other_one_gets_a_carrier() {
        let used = Hints { used: Some(mac(2)), ..Hints::default() };
        assert_eq!(chosen(&[usb(2), nic(3, false)], used, SETTLED_AFTER), Ok(None));
        assert_eq!(chosen(&[usb(2), nic(3, true)], used, SETTLED_AFTER), Ok(Some(3)));
        assert_eq!(chosen(&[usb(2), nic(3, false)], used, USB_AFTER), Ok(Some(2)));
    }

    #[test]
    fn dhcp_asks_for_any_address_on_usb_only_without_other_nics() {
        assert_eq!(without_usb(vec![usb(2), nic(3, false)], Hints::default()), [nic(3, false)]);
        assert_eq!(without_usb(vec![usb(2)], Hints::default()), [usb(2)]);
    }

    #[test]
    fn virtual_interfaces_are_not_chosen() {
        // Flannel's interface and macvlans may have the NIC's address.
        let made = |mac: Mac| Nic { has_device: false, mac, ..nic(1, true) };
        for hints in [Hints::default(), Hints { configured: Some(mac(7)), ..Hints::default() }] {
            assert_eq!(chosen(&[made(mac(7)), nic(7, true)], hints, SHORT), Ok(Some(7)));
            assert_eq!(candidates(&[made(mac(7)), nic(7, true)], hints).unwrap().len(), 1);
        }
    }

    #[test]
    fn a_virtual_function_below_its_master_is_not_chosen() {
        let function = Nic { has_master: true, mac: mac(3), ..nic(2, true) };
        assert_eq!(chosen(&[function, nic(3, true)], Hints::default(), SHORT), Ok(Some(3)));
    }

    #[test]
    fn the_error_for_a_missing_nic_lists_the_others() {
        let hints = Hints { configured: Some(mac(9)), ..Hints::default() };
        let error = candidates(&[nic(2, true)], hints).unwrap_err();
        assert_eq!(
            error.to_string(),
            "no NIC has the MAC address 02:00:00:00:00:09; found: eth2 02:00:00:00:00:02"
        );
        assert_eq!(candidates(&[], Hints::default()), Err(NoNic::None));
    }
}
