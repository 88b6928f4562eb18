// Command volumes does what local-path-provisioner expects of its helper pods, without a shell: it
// creates, grows and removes a volume on a machine's disk. `volumes nfs SERVER PATH` is the provisioner of
// volumes on an NFS server.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		klog.Error(err)
		klog.Flush()
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == "nfs" {
		if len(args) != 3 {
			return errors.New("usage: volumes nfs SERVER PATH")
		}
		client, err := connect()
		if err != nil {
			return err
		}
		return provisionNFS(ctx, client, export{server: args[1], path: args[2], mounted: "/export"})
	}
	if len(args) > 0 && args[0] == "start" {
		return provisionLocal(ctx, args)
	}
	// The options of local-path-provisioner.
	flags := flag.NewFlagSet("volumes", flag.ContinueOnError)
	path := flags.String("p", "", "directory of the volume")
	size := flags.Int64("s", 0, "size in bytes")
	flags.String("m", "", "ignored, because the provisioner only supports file systems")
	action := flags.String("a", "", "create, grow or delete")
	before := flags.Int64("b", 0, "size before the growth")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch *action {
	case "create":
		return createForClaim(ctx, *path, *size)
	case "grow":
		return grow(*path, *before, *size)
	case "delete":
		return remove(*path)
	default:
		return fmt.Errorf("unknown action %q", *action)
	}
}

// provisionLocal runs local-path-provisioner, and beside it the resizer that it lacks.
func provisionLocal(ctx context.Context, args []string) error {
	client, err := connect()
	if err != nil {
		return err
	}
	go resizeClaims(ctx, client)
	provisioner := exec.CommandContext(ctx, "/provisioner", args...)
	provisioner.Stdout, provisioner.Stderr = os.Stdout, os.Stderr
	provisioner.Cancel = func() error { return provisioner.Process.Signal(syscall.SIGTERM) }
	if err := provisioner.Run(); ctx.Err() == nil {
		return err
	}
	return nil
}

func connect() (kubernetes.Interface, error) {
	config, err := rest.InClusterConfig()
	if err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(config)
}
