// Nvidia-cdi creates the device nodes and the CDI specification of a machine's GPUs, if it has any.
package main

import (
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path"
	"strings"
)

var steps = [][]string{
	// NVML creates the node of each GPU that it opens.
	{"nvidia-smi", "-L"},
	{"nvidia-ctk", "system", "create-device-nodes", "--control-devices"},
	{"nvidia-ctk", "cdi", "generate", "--nvidia-cdi-hook-path=/usr/bin/nvidia-ctk", "--output=/run/cdi/nvidia.yaml"},
}

func main() {
	log.SetFlags(0)
	drivers, err := os.ReadFile("/proc/devices")
	if err != nil {
		log.Fatal(err)
	}
	if !strings.Contains(string(drivers), " nvidia-uvm\n") {
		if gpu := findGPU(os.DirFS("/sys/bus/pci/devices")); gpu != "" {
			log.Fatalf("the driver has not loaded for the GPU at %s: see slipway dmesg", gpu)
		}
		log.Print("this machine has no NVIDIA GPU")
		return
	}
	for _, step := range steps {
		command := exec.Command(step[0], step[1:]...)
		command.Stdout, command.Stderr = os.Stdout, os.Stderr
		if err := command.Run(); err != nil {
			log.Fatalf("running %s: %v", command, err)
		}
	}
}

// findGPU returns the PCI address of one of NVIDIA's display controllers, or "".
func findGPU(devices fs.FS) string {
	// User-mode Linux has no PCI.
	entries, _ := fs.ReadDir(devices, ".")
	for _, entry := range entries {
		begins := func(file, prefix string) bool {
			text, err := fs.ReadFile(devices, path.Join(entry.Name(), file))
			return err == nil && strings.HasPrefix(string(text), prefix)
		}
		if begins("vendor", "0x10de") && begins("class", "0x03") {
			return entry.Name()
		}
	}
	return ""
}
