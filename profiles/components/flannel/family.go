package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/flannel-io/flannel/pkg/backend"
	"github.com/flannel-io/flannel/pkg/ip"
	"github.com/flannel-io/flannel/pkg/ipmatch"
	"github.com/flannel-io/flannel/pkg/subnet"
	"github.com/flannel-io/flannel/pkg/subnet/kube"
	"github.com/flannel-io/flannel/pkg/trafficmngr/nftables"
	"k8s.io/klog/v2"
)

// Upstream's backend reserves room for an IPv4 header, also in the tunnel for IPv6.
const longerHeader = 20

// family is this node's part of the pod network for IPv4 or IPv6.
//
// Each has its own subnet manager. One for both would ignore nodes without IPv6, also for IPv4,
// and so cut a cluster in two while it becomes dual stack.
type family struct {
	network backend.Network
	// The subnets of the cluster and of this node.
	pods, subnet string
	mtu          int
}

func isIPv6(addressOrSubnet string) bool {
	address, _, _ := strings.Cut(addressOrSubnet, "/")
	parsed, err := netip.ParseAddr(address)
	return err == nil && parsed.Is6()
}

// joinAll sets up the families for which the Node has a subnet.
func joinAll(ctx context.Context, o options, backends *sync.WaitGroup) ([]family, error) {
	addresses, files := strings.Split(o.iface, ","), strings.Split(o.netConfig, ",")
	if len(addresses) != len(files) {
		return nil, errors.New("--iface needs an address for each file of --net-config-path")
	}
	var subnets []string
	known := sync.OnceValue(func() (err error) {
		subnets, err = waitForPodCIDRs(ctx, o.kubeconfig, o.nodeName, o.cniConfig)
		return err
	})
	// Started early: a manager takes a second to list the nodes.
	go known()
	var families []family
	for n, file := range files {
		if n > 0 && !slices.ContainsFunc(subnets, isIPv6) {
			klog.Info("pods get only IPv4 until `slipway cluster apply` has converted this Node")
			break
		}
		manager, err := kube.NewSubnetManager(ctx, "", o.kubeconfig, annotationPrefix, file, true)
		if err != nil {
			return nil, fmt.Errorf("creating the subnet manager: %w", err)
		}
		if err := known(); err != nil {
			return nil, err
		}
		own := o
		own.iface = addresses[n]
		if n > 0 {
			own.subnetFile += ".ipv6"
		}
		joined, err := join(ctx, own, manager, backends)
		if err != nil {
			return nil, fmt.Errorf("joining the network of %s: %w", file, err)
		}
		families = append(families, *joined)
	}
	return families, nil
}

func join(ctx context.Context, o options, manager subnet.Manager, backends *sync.WaitGroup) (*family, error) {
	config, err := manager.GetNetworkConfig(ctx)
	if err != nil {
		return nil, err
	}
	if !config.EnableNFTables || config.EnableIPv4 == config.EnableIPv6 {
		return nil, errors.New("this flanneld needs nftables, and one family in each file")
	}
	network, err := register(ctx, o, manager, config, backends)
	if err != nil {
		return nil, err
	}
	lease := network.Lease()
	joined, tunnel := family{network, config.Network.String(), lease.Subnet.String(), network.MTU()}, tunnelV4
	if config.EnableIPv6 {
		joined = family{network, config.IPv6Network.String(), lease.IPv6Subnet.String(), network.MTU() - longerHeader}
		tunnel = tunnelV6
	}
	if config.BackendType == "vxlan" {
		if err := setTunnelMTU(tunnel, joined.mtu); err != nil {
			return nil, err
		}
	}
	var rules nftables.NFTablesManager
	if err := rules.Init(ctx); err != nil {
		return nil, fmt.Errorf("creating the nftables tables: %w", err)
	}
	if o.ipMasq {
		// Only the iptables manager needs the previous subnet.
		var none4 ip.IP4Net
		var none6 ip.IP6Net
		if err := rules.SetupAndEnsureMasqRules(ctx, config.Network, none4, none4, config.IPv6Network, none6, none6, lease, 0, false); err != nil {
			return nil, fmt.Errorf("writing the masquerading rules: %w", err)
		}
	}
	rules.SetupAndEnsureForwardRules(ctx, config.Network, config.IPv6Network, 0)
	if err := manager.HandleSubnetFile(o.subnetFile, config, o.ipMasq, lease.Subnet, lease.IPv6Subnet, joined.mtu); err != nil {
		return nil, fmt.Errorf("writing %s: %w", o.subnetFile, err)
	}
	if err := manager.CompleteLease(ctx, lease, backends); err != nil {
		return nil, fmt.Errorf("clearing the node's NetworkUnavailable condition: %w", err)
	}
	return &joined, nil
}

// register sets up the backend and publishes this node's lease.
func register(ctx context.Context, o options, manager subnet.Manager, config *subnet.Config, backends *sync.WaitGroup) (backend.Network, error) {
	stack, err := ipmatch.GetIPFamily(config.EnableIPv4, config.EnableIPv6)
	if err != nil {
		return nil, err
	}
	// An annotation can override the address for other nodes.
	public, publicV6 := manager.GetStoredPublicIP(ctx)
	iface, err := ipmatch.LookupExtIface(o.iface, "", "", stack, ipmatch.PublicIPOpts{PublicIP: public, PublicIPv6: publicV6})
	if err != nil {
		return nil, fmt.Errorf("finding the interface to the other nodes: %w", err)
	}
	b, err := backend.NewManager(ctx, manager, iface).GetBackend(config.BackendType)
	if err != nil {
		return nil, fmt.Errorf("creating the backend: %w", err)
	}
	network, err := b.RegisterNetwork(ctx, backends, config)
	if err != nil {
		return nil, fmt.Errorf("registering the network: %w", err)
	}
	return network, nil
}
