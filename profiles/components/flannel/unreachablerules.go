package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"k8s.io/klog/v2"
	"sigs.k8s.io/knftables"
)

const (
	peerTable = "unreachable-nodes"
	// The kernel fills these two sets.
	askedNodes     = "asked"
	answeringNodes = "answering"
	seenFor        = time.Second
	// Its elements expire, so that no node stays avoided if this program stops.
	avoidedNodes = "avoided"
	avoidedFor   = 10 * time.Second
	retryChain   = "retry"
)

// peerRules catch the first packet of a connection after kube-proxy has chosen an avoided node. Conntrack has not
// stored that choice yet, so kube-proxy chooses again for a copy with the original destination.
type peerRules struct {
	writer knftables.Interface
	// knftables would start a process for each read.
	reader  *nftables.Conn
	family  nftables.TableFamily
	mask    net.IPMask
	avoided []netip.Addr
	written time.Time
}

func writePeerRules(ctx context.Context, f family) (*peerRules, error) {
	_, subnet, err := net.ParseCIDR(f.subnet)
	if err != nil {
		return nil, err
	}
	if err := setUpRetryLink(); err != nil {
		return nil, err
	}
	r, s, tunnel := &peerRules{family: nftables.TableFamilyIPv4, mask: subnet.Mask}, syntaxOf(f.subnet), tunnelV4
	if s == ipv6 {
		r.family, tunnel = nftables.TableFamilyIPv6, tunnelV6
	}
	if r.writer, err = knftables.New(knftables.Family(s.header), peerTable); err != nil {
		return nil, fmt.Errorf("finding nftables: %w", err)
	}
	tx := r.writer.NewTransaction()
	tx.Add(&knftables.Table{})
	tx.Delete(&knftables.Table{})
	tx.Add(&knftables.Table{})
	flags := []knftables.SetFlag{knftables.DynamicFlag, knftables.TimeoutFlag}
	for name, timeout := range map[string]time.Duration{askedNodes: seenFor, answeringNodes: seenFor, avoidedNodes: avoidedFor} {
		tx.Add(&knftables.Set{Name: name, Type: s.addressType, Flags: flags, Timeout: &timeout})
	}
	tx.Add(&knftables.Chain{Name: retryChain})
	for _, rule := range retryRules(s) {
		tx.Add(&knftables.Rule{Chain: retryChain, Rule: rule})
	}
	node := func(field string) string { return fmt.Sprintf("%s %s & %s", s.header, field, net.IP(r.mask)) }
	for hook, rule := range map[knftables.BaseChainHook]string{
		knftables.PostroutingHook: fmt.Sprintf("ct state new ct status dnat oifname %q update @%s { %s } %[3]s @%s goto %s",
			tunnel, askedNodes, node("daddr"), avoidedNodes, retryChain),
		knftables.PreroutingHook: fmt.Sprintf("ct status & (dnat | assured) == dnat iifname %q ct direction reply update @%s { %s }",
			tunnel, answeringNodes, node("saddr")),
	} {
		tx.Add(&knftables.Chain{Name: string(hook), Type: new(knftables.FilterType), Hook: &hook, Priority: new(knftables.FilterPriority)})
		tx.Add(&knftables.Rule{Chain: string(hook), Rule: rule})
	}
	if err := r.writer.Run(ctx, tx); err != nil {
		return nil, fmt.Errorf("writing the table %s: %w", peerTable, err)
	}
	r.reader, err = nftables.New(nftables.AsLasting())
	return r, err
}

// retryRules drop each packet, and send most of them through the retry link first. The others wait for the client's
// retransmission, which also gets a new choice.
func retryRules(s syntax) []string {
	// Any address serves as the next hop of a link without ARP.
	hops, nextHop := "ttl", "169.254.0.1"
	if s == ipv6 {
		hops, nextHop = "hoplimit", "fe80::1"
	}
	return []string{
		// Its conntrack entry would repeat the choice.
		"ct status confirmed drop",
		// Each round costs a hop. This ends the loop for a Service without other endpoints, and leaves hops for the way.
		fmt.Sprintf("%s %s <= 32 drop", s.header, hops),
		"limit rate over 20000/second burst 1000 packets drop",
		// A local sender gets an error for the dropped packet. With a copy, its datagram could arrive twice.
		"meta l4proto udp fib saddr type local drop",
		fmt.Sprintf("%s daddr set ct original %[1]s daddr", s.header),
		"tcp dport set ct original proto-dst",
		"udp dport set ct original proto-dst",
		fmt.Sprintf("meta l4proto { tcp, udp } dup to %s device %q", nextHop, retryOut),
		"drop",
	}
}

func (r *peerRules) read(set string) (map[netip.Addr]bool, error) {
	elements, err := r.reader.GetSetElements(&nftables.Set{Table: &nftables.Table{Name: peerTable, Family: r.family}, Name: set})
	if err != nil {
		return nil, fmt.Errorf("reading the set %s of %s: %w", set, peerTable, err)
	}
	nodes := make(map[netip.Addr]bool, len(elements))
	for _, element := range elements {
		if node, ok := netip.AddrFromSlice(element.Key); ok {
			nodes[node] = true
		}
	}
	return nodes, nil
}

// avoid replaces the avoided nodes, which are sorted.
func (r *peerRules) avoid(ctx context.Context, nodes []netip.Addr) error {
	same := slices.Equal(nodes, r.avoided)
	if same && (len(nodes) == 0 || time.Since(r.written) < avoidedFor/2) {
		return nil
	}
	tx := r.writer.NewTransaction()
	tx.Flush(&knftables.Set{Name: avoidedNodes})
	for _, node := range nodes {
		tx.Add(&knftables.Element{Set: avoidedNodes, Key: []string{node.String()}})
	}
	if err := r.writer.Run(ctx, tx); err != nil {
		return fmt.Errorf("writing the set %s of %s: %w", avoidedNodes, peerTable, err)
	}
	r.avoided, r.written = nodes, time.Now()
	if !same {
		klog.Infof("new Service connections avoid these unreachable pod subnets: %v", nodes)
		if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.InetFamily(r.family), r); err != nil {
			klog.Warningf("releasing connections that wait for these nodes: %v", err)
		}
	}
	return nil
}

// MatchConntrackFlow selects unanswered connections to avoided nodes. Their entries pin them to the first choice.
func (r *peerRules) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	tcp, isTCP := flow.ProtoInfo.(*netlink.ProtoInfoTCP)
	node, _ := netip.AddrFromSlice(flow.Reverse.SrcIP.Mask(r.mask))
	_, isAvoided := slices.BinarySearchFunc(r.avoided, node, netip.Addr.Compare)
	return isAvoided && isTCP && tcp.State == nl.TCP_CONNTRACK_SYN_SENT
}
