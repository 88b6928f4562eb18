package main

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
)

var lostNode = netip.MustParseAddr("10.244.1.0")

func TestOfAThousandNodesOnlyTheSilentOneGetsAProbe(t *testing.T) {
	asked, answered := map[netip.Addr]bool{lostNode: true}, map[netip.Addr]bool{}
	for n := range 1000 {
		node := netip.AddrFrom4([4]byte{10, byte(n >> 8), byte(n), 0})
		asked[node], answered[node] = true, true
	}
	all := peers{}
	due := append(all.observe(asked, answered, time.Now()), all.observe(asked, answered, time.Now())...)
	if len(due) != 1 || due[0] != lostNode || len(all.unreachable()) > 0 {
		t.Fatalf("probes %v, avoids %v", due, all.unreachable())
	}
}

func TestANodeIsAvoidedUntilItAnswersOrIsUnused(t *testing.T) {
	one, now := map[netip.Addr]bool{lostNode: true}, time.Now()
	for name, end := range map[string]func(peers){
		"probe":      func(all peers) { all.probed(lostNode, false) },
		"connection": func(all peers) { all.observe(one, one, now); all.probed(lostNode, true) },
		"unused":     func(all peers) { all.observe(nil, nil, now.Add(2*forgetAfter)) },
	} {
		all := peers{}
		all.observe(one, nil, now)
		all.probed(lostNode, true)
		if len(all.observe(nil, nil, now)) != 1 || len(all.unreachable()) != 1 {
			t.Fatal("the node is not avoided, or gets no further probe")
		}
		if end(all); len(all.unreachable()) > 0 {
			t.Errorf("%s: the node is still avoided", name)
		}
	}
}

func TestOnlyUnansweredConnectionsToAvoidedNodesAreReleased(t *testing.T) {
	rules := peerRules{mask: net.CIDRMask(24, 32), avoided: []netip.Addr{lostNode}}
	matches := func(pod string, state uint8) bool {
		reply := netlink.IPTuple{SrcIP: net.ParseIP(pod)}
		return rules.MatchConntrackFlow(&netlink.ConntrackFlow{Reverse: reply, ProtoInfo: &netlink.ProtoInfoTCP{State: state}})
	}
	if !matches("10.244.1.7", nl.TCP_CONNTRACK_SYN_SENT) || matches("10.244.2.7", nl.TCP_CONNTRACK_SYN_SENT) ||
		matches("10.244.1.7", nl.TCP_CONNTRACK_ESTABLISHED) {
		t.Fatal("the wrong connections match")
	}
}
