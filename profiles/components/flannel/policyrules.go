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

func policyTable() (knftables.Interface, *knftables.Transaction, error) {
	nft, err := knftables.New(knftables.InetFamily, "network-policies")
	if err != nil {
		return nil, nil, fmt.Errorf("finding nftables: %w", err)
	}
	tx := nft.NewTransaction()
	tx.Add(&knftables.Table{})
	tx.Add(&knftables.Set{Name: openPods, Type: "ipv4_addr"})
	tx.Add(&knftables.Set{Name: isolatedPods, Type: "ipv4_addr"})
	tx.Add(&knftables.Set{Name: themselves, Type: "ipv4_addr . ipv4_addr"})
	return nft, tx, nil
}

// writePolicyRules drops new connections of pods until network-policies knows them.
//
// The node's own traffic with its pods does not pass the hook `forward`, so no policy applies to it.
func writePolicyRules(ctx context.Context, subnet string) error {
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
	isUnknown := func(field string) string {
		return fmt.Sprintf("%s %s %s != @%s %s != @%s", field, subnet, field, openPods, field, isolatedPods)
	}
	// Pods have link-local addresses, which no policy knows.
	rule("forward", fmt.Sprintf("meta nfproto ipv6 iifname %q drop", bridge))
	rule("forward", "ct state established,related accept")
	rule("forward", "ip saddr . ip daddr @"+themselves+" accept")
	rule("forward", isUnknown("ip saddr")+" drop")
	// Most often a pod that has ended.
	rule("forward", isUnknown("ip daddr")+" reject with icmp host-unreachable")
	rule("forward", "ip saddr @"+isolatedPods+" goto decide")
	rule("forward", "ip daddr @"+isolatedPods+" goto decide")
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
		for _, address := range addresses {
			tx.Add(&knftables.Element{Set: set, Key: key(address)})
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
