// Command flanneld connects this node to the pod network. As network-policies, it enforces
// NetworkPolicies: one binary, because both consist mostly of the client for Kubernetes.
//
// Upstream's main does not build from published modules, so this one uses upstream's
// packages for vxlan, host-gw and nftables. Unlike upstream's, it waits until the node
// exists and has a subnet, and it writes the CNI configuration, which makes the node Ready.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/flannel-io/flannel/pkg/backend"
	_ "github.com/flannel-io/flannel/pkg/backend/hostgw"
	_ "github.com/flannel-io/flannel/pkg/backend/vxlan"
	"github.com/flannel-io/flannel/pkg/ip"
	"github.com/flannel-io/flannel/pkg/ipmatch"
	"github.com/flannel-io/flannel/pkg/subnet"
	"github.com/flannel-io/flannel/pkg/subnet/kube"
	"github.com/flannel-io/flannel/pkg/trafficmngr/nftables"
	"k8s.io/klog/v2"
)

// Prefix of the annotations with the nodes' addresses.
const annotationPrefix = "flannel.alpha.coreos.com"

type options struct {
	kubeconfig string
	nodeName   string
	iface      string
	netConfig  string
	subnetFile string
	cniConfig  string
	ipMasq     bool
	healthz    string
}

func parseFlags() (options, error) {
	var o options
	flag.StringVar(&o.kubeconfig, "kubeconfig-file", "", "kubeconfig of the node")
	flag.StringVar(&o.nodeName, "node-name", os.Getenv("NODE_NAME"), "name of this node")
	flag.StringVar(&o.iface, "iface", "", "interface to the other nodes, by name or address (default: the one with the default route)")
	flag.StringVar(&o.netConfig, "net-config-path", "/etc/kube-flannel/net-conf.json", "network and backend configuration")
	flag.StringVar(&o.subnetFile, "subnet-file", "/run/flannel/subnet.env", "output file for this node's subnet and MTU")
	flag.StringVar(&o.cniConfig, "cni-config-file", "", "output file for the CNI configuration")
	flag.BoolVar(&o.ipMasq, "ip-masq", false, "masquerade traffic that leaves the pod network")
	flag.StringVar(&o.healthz, "healthz-address", "", "host:port for /healthz, which answers when the network is ready")
	klog.InitFlags(nil)
	flag.Parse()
	switch {
	case flag.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q", flag.Arg(0))
	case o.kubeconfig == "":
		return o, errors.New("--kubeconfig-file is missing")
	case o.nodeName == "":
		return o, errors.New("--node-name is missing")
	}
	// The subnet manager reads the name from the environment.
	return o, os.Setenv("NODE_NAME", o.nodeName)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	program := filepath.Base(os.Args[0])
	var err error
	if program == "network-policies" {
		err = enforcePolicies(ctx)
	} else {
		err = connect(ctx)
	}
	if err != nil && ctx.Err() == nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", program, err)
		os.Exit(1)
	}
}

func connect(ctx context.Context) error {
	o, err := parseFlags()
	if err != nil {
		return err
	}
	return run(ctx, o)
}

// run sets up the network, then follows changes of other nodes until the context ends.
func run(parent context.Context, o options) error {
	ctx, cancel := context.WithCancel(parent)
	var backends sync.WaitGroup
	defer backends.Wait()
	defer cancel()

	health, err := serveHealth(ctx, o.healthz)
	if err != nil {
		return err
	}
	// Started early: the manager takes a second to list the nodes.
	subnetKnown := make(chan error, 1)
	go func() { subnetKnown <- waitForPodCIDR(ctx, o.kubeconfig, o.nodeName) }()
	manager, err := kube.NewSubnetManager(ctx, "", o.kubeconfig, annotationPrefix, o.netConfig, true)
	if err != nil {
		return fmt.Errorf("creating the subnet manager: %w", err)
	}
	if err := <-subnetKnown; err != nil {
		return err
	}
	config, err := manager.GetNetworkConfig(ctx)
	if err != nil {
		return fmt.Errorf("reading %s: %w", o.netConfig, err)
	}
	if !config.EnableNFTables || !config.EnableIPv4 || config.EnableIPv6 {
		return fmt.Errorf("reading %s: this flanneld does IPv4 with nftables only", o.netConfig)
	}
	network, err := register(ctx, o, manager, config, &backends)
	if err != nil {
		return err
	}
	if config.BackendType == "vxlan" {
		if err := setTunnelMTU(network.MTU()); err != nil {
			return err
		}
	}
	lease := network.Lease()

	var rules nftables.NFTablesManager
	if err := rules.Init(ctx); err != nil {
		return fmt.Errorf("creating the nftables tables: %w", err)
	}
	if o.ipMasq {
		// Only the iptables manager needs the previous subnet.
		var none4 ip.IP4Net
		var none6 ip.IP6Net
		if err := rules.SetupAndEnsureMasqRules(ctx, config.Network, none4, none4, none6, none6, none6, lease, 0, false); err != nil {
			return fmt.Errorf("writing the masquerading rules: %w", err)
		}
	}
	rules.SetupAndEnsureForwardRules(ctx, config.Network, ip.IP6Net{}, 0)

	if err := manager.HandleSubnetFile(o.subnetFile, config, o.ipMasq, lease.Subnet, lease.IPv6Subnet, network.MTU()); err != nil {
		return fmt.Errorf("writing %s: %w", o.subnetFile, err)
	}
	if err := manager.CompleteLease(ctx, lease, &backends); err != nil {
		return fmt.Errorf("clearing the node's NetworkUnavailable condition: %w", err)
	}
	// Before the first pod can start.
	if err := writePolicyRules(ctx, lease.Subnet.String()); err != nil {
		return err
	}
	if o.cniConfig != "" {
		if err := writeCNIConfig(o.cniConfig, config.Network.String(), lease.Subnet.String(), network.MTU()); err != nil {
			return err
		}
	}
	health.ready()
	klog.Infof("subnet %s of %s, mtu %d", lease.Subnet, config.Network, network.MTU())

	network.Run(ctx)
	if parent.Err() == nil {
		return errors.New("the backend stopped by itself")
	}
	return nil
}

// register sets up the backend and publishes this node's lease.
func register(ctx context.Context, o options, manager subnet.Manager, config *subnet.Config, backends *sync.WaitGroup) (backend.Network, error) {
	stack, err := ipmatch.GetIPFamily(config.EnableIPv4, config.EnableIPv6)
	if err != nil {
		return nil, err
	}
	// An annotation can override the address for other nodes.
	public, _ := manager.GetStoredPublicIP(ctx)
	iface, err := ipmatch.LookupExtIface(o.iface, "", "", stack, ipmatch.PublicIPOpts{PublicIP: public})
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
