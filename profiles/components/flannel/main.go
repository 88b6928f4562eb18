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

	_ "github.com/flannel-io/flannel/pkg/backend/hostgw"
	_ "github.com/flannel-io/flannel/pkg/backend/vxlan"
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
	flag.StringVar(&o.iface, "iface", "", "addresses by which other nodes reach this one, with a comma between the families")
	flag.StringVar(&o.netConfig, "net-config-path", "/etc/kube-flannel/net-conf.json", "network and backend configuration: a file for each address")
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
	families, err := joinAll(ctx, o, &backends)
	if err != nil {
		return err
	}
	// Before the first pod can start.
	if err := writePolicyRules(ctx, families); err != nil {
		return err
	}
	if o.cniConfig != "" {
		if err := writeCNIConfig(o.cniConfig, families); err != nil {
			return err
		}
	}
	health.ready()
	for _, f := range families {
		klog.Infof("subnet %s of %s, mtu %d", f.subnet, f.pods, f.mtu)
		backends.Go(func() { avoidUnreachable(ctx, f) })
		backends.Go(func() {
			defer cancel()
			f.network.Run(ctx)
		})
	}
	<-ctx.Done()
	if parent.Err() == nil {
		return errors.New("the backend stopped by itself")
	}
	return nil
}
