package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// The bridge of this node's pods.
const bridge = "cni0"

// cniConfig configures the bridge plugin as flannel's own CNI plugin would.
func cniConfig(families []family) ([]byte, error) {
	type object = map[string]any
	var ranges [][]object
	var routes []object
	mtu := families[0].mtu
	for _, f := range families {
		ranges = append(ranges, []object{{"subnet": f.subnet}})
		routes = append(routes, object{"dst": f.pods})
		mtu = min(mtu, f.mtu)
	}
	return json.MarshalIndent(object{
		"cniVersion": "1.0.0",
		"name":       "cbr0",
		"plugins": []object{
			{
				"type":             "bridge",
				"bridge":           bridge,
				"mtu":              mtu,
				"isDefaultGateway": true,
				// The node gets another subnet when its Node has been deleted and created again.
				"forceAddress": true,
				"hairpinMode":  true,
				// flanneld masquerades for the whole network.
				"ipMasq": false,
				"ipam": object{
					"type":   "host-local",
					"ranges": ranges,
					"routes": routes,
					// Leases must not outlive the pods, which end with a reboot.
					"dataDir": "/run/cni/networks",
				},
			},
			{
				"type":         "portmap",
				"capabilities": object{"portMappings": true},
				"backend":      "nftables",
			},
			// Tells network-policies which pod has the address.
			{"type": "pod-address"},
		},
	}, "", "  ")
}

// writeCNIConfig replaces the file atomically, because containerd watches the directory.
func writeCNIConfig(path string, families []family) error {
	config, err := cniConfig(families)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	// containerd ignores files with other extensions than .conf, .conflist and .json.
	next := path + ".next"
	if err := os.WriteFile(next, append(config, '\n'), 0o644); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	if err := os.Rename(next, path); err != nil {
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return nil
}
