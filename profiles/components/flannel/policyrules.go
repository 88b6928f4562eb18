package main

import (
	"context"
	"fmt"

	"sigs.k8s.io/knftables"
)

// The queue of packets about which network-policies decides.
const policyQueue = 100

// Addresses of this node's pods. The kernel keeps them while network-policies restarts: then
// pods without policies connect as before, and new connections of the others fail.
const (
	openPods     = "open"
	isolatedPods = "isolated"
	// Pairs of the same address: a pod that reaches itself through a Service.
	themselves = "themselves"
)

// syntax has the words in which the rules for IPv4 and IPv6 differ.
type syntax struct{ header, addressType, setSuffix, unreachable string }

var (
	ipv4 = syntax{"ip", "ipv4_addr", "", "icmp host-unreachable"}
	ipv6 = syntax{"ip6", "ipv6_addr", "-v6", "icmpv6 addr-unreachable"}
)

func syntaxOf(addressOrSubnet string) syntax {
	if isIPv6(addressOrSubnet) {
		return ipv6
	}
	return ipv4
}

func policyTable() (knftables.Interface, *knftables.Transaction, error) {
	nft, err := knftables.New(knftables.InetFamily, "network-policies")
	if err != nil {
		return nil, nil, fmt.Errorf("finding nftables: %w", err)
	}
	tx := nft.NewTransaction()
	tx.Add(&knftables.Table{})
	for _, s := range []syntax{ipv4, ipv6} {
		tx.Add(&knftables.Set{Name: openPods + s.setSuffix, Type: s.addressType})
		tx.Add(&knftables.Set{Name: isolatedPods + s.setSuffix, Type: s.addressType})
		tx.Add(&knftables.Set{Name: themselves + s.setSuffix, Type: s.addressType + " . " + s.addressType})
	}
	return nft, tx, nil
}

// writePolicyRules drops new connections of pods until network-policies knows them.
//
// The node's own traffic with its pods does not pass the hook `forward`, so no policy applies to it.
func writePolicyRules(ctx context.Context, families []family) error {
	nft, tx, err := policyTable()
	if err != nil {
		return err
	}
	tx.Add(&knftables.Chain{Name: "decide"})
	tx.Flush(&knftables.Chain{Name: "decide"})
	tx.Add(&knftables.Chain{
		Name:     "forward",
		Type:     knftables.PtrTo(knftables.FilterType),
		Hook:     knftables.PtrTo(knftables.ForwardHook),
		Priority: knftables.PtrTo(knftables.FilterPriority),
	})
	tx.Flush(&knftables.Chain{Name: "forward"})
	rule := func(chain, rule string) { tx.Add(&knftables.Rule{Chain: chain, Rule: rule}) }
	// Pods have link-local addresses, which no policy knows.
	if isIPv6(families[len(families)-1].subnet) {
		// Unlike ARP, neighbour discovery passes this hook.
		rule("forward", "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept")
		rule("forward", fmt.Sprintf("iifname %q ip6 saddr fe80::/10 drop", bridge))
		rule("forward", fmt.Sprintf("iifname %q ip6 daddr { fe80::/10, ff00::/8 } drop", bridge))
	} else {
		rule("forward", fmt.Sprintf("meta nfproto ipv6 iifname %q drop", bridge))
	}
	rule("forward", "ct state established,related accept")
	for _, f := range families {
		s := syntaxOf(f.subnet)
		from, to := s.header+" saddr", s.header+" daddr"
		open, isolated := " @"+openPods+s.setSuffix, " @"+isolatedPods+s.setSuffix
		isUnknown := func(field string) string {
			return fmt.Sprintf("%s %s %s !=%s %s !=%s", field, f.subnet, field, open, field, isolated)
		}
		rule("forward", from+" . "+to+" @"+themselves+s.setSuffix+" accept")
		rule("forward", isUnknown(from)+" drop")
		// Most often a pod that has ended.
		rule("forward", isUnknown(to)+" reject with "+s.unreachable)
		rule("forward", from+isolated+" goto decide")
		rule("forward", to+isolated+" goto decide")
	}
	// Upstream's parser needs whole headers.
	rule("decide", "ct state invalid drop")
	rule("decide", fmt.Sprintf("queue to %d", policyQueue))
	if err := nft.Run(ctx, tx); err != nil {
		return fmt.Errorf("writing the rules of network policies: %w", err)
	}
	return nil
}

// writePods replaces the addresses of pods in the rules.
func writePods(ctx context.Context, pods classified) error {
	nft, tx, err := policyTable()
	if err != nil {
		return err
	}
	add := func(set string, addresses []string, key func(string) []string) {
		tx.Flush(&knftables.Set{Name: set})
		tx.Flush(&knftables.Set{Name: set + ipv6.setSuffix})
		for _, address := range addresses {
			tx.Add(&knftables.Element{Set: set + syntaxOf(address).setSuffix, Key: key(address)})
		}
	}
	one := func(address string) []string { return []string{address} }
	add(openPods, pods.open, one)
	add(isolatedPods, pods.isolated, one)
	add(themselves, pods.isolated, func(address string) []string { return []string{address, address} })
	if err := nft.Run(ctx, tx); err != nil {
		return fmt.Errorf("writing addresses of pods to the rules: %w", err)
	}
	return nil
}
