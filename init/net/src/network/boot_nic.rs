//! The NIC that the machine booted from, if it was booted over the network.

use machine_config::mac::Mac;

/// PXELINUX has introduced this kernel argument. A number for Ethernet comes before the address.
const ARGUMENT: &str = "BOOTIF=01-";

pub fn parse(cmdline: &str) -> Option<Mac> {
    cmdline.split_ascii_whitespace().find_map(|word| word.strip_prefix(ARGUMENT)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_loader_names_the_nic() {
        let expected = Some(Mac([0x52, 0x54, 0, 0x4d, 0, 0x10]));
        assert_eq!(parse("slipway.root=ab BOOTIF=01-52-54-00-4D-00-10 quiet\n"), expected);
        // iPXE leaves out an unknown address.
        assert_eq!(parse("slipway.root=ab BOOTIF=01- quiet"), None);
        assert_eq!(parse("quiet"), None);
    }
}
