package main

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The ends of a veth pair. A packet that crosses it loses its conntrack state, and enters all rules of the node
// again, including those of network policies.
const (
	retryOut = "retry-out"
	retryIn  = "retry-in"
)

// From linux/ip.h.
const devconfAcceptLocal = 23

// setUpRetryLink creates the pair, or completes the one of an earlier process.
func setUpRetryLink() error {
	// Without ARP, an interface sends to its own address.
	address := net.HardwareAddr{0x02, 0, 0, 0, 0, 1}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.HardwareAddr, attrs.MTU = retryOut, address, 65535
	pair := netlink.NewVeth(attrs)
	pair.PeerName, pair.PeerHardwareAddr = retryIn, address
	if err := netlink.LinkAdd(pair); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("creating %s: %w", retryOut, err)
	}
	for _, name := range []string{retryIn, retryOut} {
		link, err := netlink.LinkByName(name)
		if err == nil {
			err = errors.Join(netlink.LinkSetARPOff(link), acceptLocal(link), netlink.LinkSetUp(link))
		}
		if err != nil {
			return fmt.Errorf("setting up %s: %w", name, err)
		}
	}
	return nil
}

// acceptLocal lets the node's own packets return to it. It uses netlink, because /proc/sys is read-only here.
func acceptLocal(link netlink.Link) error {
	request := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
	header := nl.NewIfInfomsg(unix.AF_UNSPEC)
	header.Index = int32(link.Attrs().Index)
	request.AddData(header)
	families := nl.NewRtAttr(unix.IFLA_AF_SPEC, nil)
	families.AddRtAttr(unix.AF_INET, nil).AddRtAttr(unix.IFLA_INET_CONF, nil).AddRtAttr(devconfAcceptLocal, nl.Uint32Attr(1))
	request.AddData(families)
	_, err := request.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
