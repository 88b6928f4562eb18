package main

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// The interfaces of the backend vxlan, with the default VNI.
const (
	tunnelV4 = "flannel.1"
	tunnelV6 = "flannel-v6.1"
)

// setTunnelMTU sets the MTU of an existing tunnel, which upstream's backend sets only for a new one.
func setTunnelMTU(tunnel string, mtu int) error {
	link, err := netlink.LinkByName(tunnel)
	if err == nil {
		err = netlink.LinkSetMTU(link, mtu)
	}
	if err != nil {
		return fmt.Errorf("setting the MTU of %s to %d: %w", tunnel, mtu, err)
	}
	return nil
}
