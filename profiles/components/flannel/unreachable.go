package main

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"k8s.io/klog/v2"
)

const (
	checkInterval = 500 * time.Millisecond
	// Three SYN packets.
	probeTimeout = 2400 * time.Millisecond
	// A node to which nothing connects any more gets no further probes.
	forgetAfter = time.Minute
	// Nothing listens there. The kernel refuses the connection, also while its CPUs are busy.
	probePort = 9
)

// peers are the nodes with unanswered Service connections, by the first address of their pod subnet.
type peers map[netip.Addr]*peer

type peer struct {
	asked                time.Time
	probing, unreachable bool
}

// observe takes the nodes that lately got new connections, and those that answered one.
// It returns the nodes to probe. Nodes that answer cost no packets, however many there are.
func (all peers) observe(asked, answered map[netip.Addr]bool, now time.Time) (due []netip.Addr) {
	for node := range asked {
		if all[node] == nil {
			all[node] = &peer{}
		}
		all[node].asked = now
	}
	for node, p := range all {
		if answered[node] || now.Sub(p.asked) > forgetAfter {
			delete(all, node)
		} else if !p.probing {
			p.probing = true
			due = append(due, node)
		}
	}
	return due
}

func (all peers) probed(node netip.Addr, unreachable bool) {
	if p := all[node]; p != nil && unreachable {
		p.probing, p.unreachable = false, true
	} else {
		delete(all, node)
	}
}

func (all peers) unreachable() []netip.Addr {
	nodes := slices.SortedFunc(maps.Keys(all), netip.Addr.Compare)
	return slices.DeleteFunc(nodes, func(node netip.Addr) bool { return !all[node].unreachable })
}

// isUnreachable connects to a node's bridge, on the same path as to its pods.
func isUnreachable(node netip.Addr) bool {
	connection, err := net.DialTimeout("tcp", netip.AddrPortFrom(node.Next(), probePort).String(), probeTimeout)
	if err == nil {
		connection.Close()
	}
	var failure net.Error
	return errors.As(err, &failure) && failure.Timeout() || errors.Is(err, syscall.EHOSTUNREACH)
}

// avoidUnreachable keeps new Service connections away from nodes that this node cannot reach.
// It writes nothing to the API, and leaves established connections alone.
func avoidUnreachable(ctx context.Context, f family) {
	for {
		if err := followPeers(ctx, f); err != nil && ctx.Err() == nil {
			klog.Errorf("new connections may go to unreachable nodes: %v", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(10 * time.Second):
		}
	}
}

func followPeers(ctx context.Context, f family) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rules, err := writePeerRules(ctx, f)
	if err != nil {
		return err
	}
	defer rules.reader.CloseLasting()
	type result struct {
		node        netip.Addr
		unreachable bool
	}
	all, results, tick := peers{}, make(chan result), time.Tick(checkInterval)
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-results:
			all.probed(r.node, r.unreachable)
		case now := <-tick:
			asked, err := rules.read(askedNodes)
			answered, second := rules.read(answeringNodes)
			if err := errors.Join(err, second); err != nil {
				return err
			}
			for _, node := range all.observe(asked, answered, now) {
				go func() {
					select {
					case results <- result{node, isUnreachable(node)}:
					case <-ctx.Done():
					}
				}()
			}
			if err := rules.avoid(ctx, all.unreachable()); err != nil {
				return err
			}
		}
	}
}
