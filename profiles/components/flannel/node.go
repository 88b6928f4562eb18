package main

import (
	"context"
	"fmt"
	"os"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
)

// waitForPodCIDRs waits until the node exists and the controller manager has given it its subnets.
func waitForPodCIDRs(ctx context.Context, kubeconfig, name, cniConfig string) ([]string, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", kubeconfig, err)
	}
	// Limits an attempt when the API server does not answer.
	config.Timeout = 5 * time.Second
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", kubeconfig, err)
	}
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for said := ""; ; {
		why := ""
		node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && node.Spec.PodCIDR == "" {
			// A new Node may get another subnet, for example after a restore. No pod must start in the old one.
			if err := os.Remove(cniConfig); err != nil && !os.IsNotExist(err) {
				return nil, err
			}
		}
		switch {
		case err != nil:
			why = err.Error()
		case node.Spec.PodCIDR == "":
			why = "it has no pod subnet yet"
		default:
			return node.Spec.PodCIDRs, nil
		}
		if why != said {
			klog.Infof("waiting for node %s: %s", name, why)
			said = why
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
		}
	}
}
