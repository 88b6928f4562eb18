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
)

// peerRules drop the first packet of a connection after kube-proxy has chosen an avoided node. Conntrack has
// not stored that choice yet, so the client's retransmission gets another one.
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
	node := func(field string) string { return fmt.Sprintf("%s %s & %s", s.header, field, net.IP(r.mask)) }
	for hook, rule := range map[knftables.BaseChainHook]string{
		knftables.PostroutingHook: fmt.Sprintf("ct state new ct status dnat oifname %q update @%s { %s } %[3]s @%s drop",
			tunnel, askedNodes, node("daddr"), avoidedNodes),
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
