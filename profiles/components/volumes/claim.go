package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
)

// createForClaim creates a local volume. It reads the claim, because local-path-provisioner passes
// only its size.
func createForClaim(ctx context.Context, path string, size int64) error {
	reference, ok := claimOf(path)
	if !ok {
		return create(path, size)
	}
	client, err := connect()
	if err != nil {
		return fmt.Errorf("reading the claim: %w", err)
	}
	reading, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	claim, err := client.CoreV1().PersistentVolumeClaims(reference.Namespace).Get(reading, reference.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading the claim: %w", err)
	}
	if err = refuseDataSource(claim); err == nil {
		err = create(path, size)
	}
	if err != nil {
		report(ctx, client, reference, "ProvisioningFailed", fmt.Errorf("on %s: %w", claim.Annotations[selectedNode], err))
	}
	if errors.Is(err, errNoRoom) {
		if err := reschedule(ctx, client, claim); err != nil {
			klog.Errorf("asking the scheduler for another node: %v", err)
		}
	}
	return err
}

// claimOf returns the claim of a volume. local-path-provisioner names directories
// pvc-UID_NAMESPACE_NAME.
func claimOf(path string) (v1.ObjectReference, bool) {
	parts := strings.Split(filepath.Base(path), "_")
	if len(parts) != 3 || !strings.HasPrefix(parts[0], "pvc-") {
		return v1.ObjectReference{}, false
	}
	uid := types.UID(strings.TrimPrefix(parts[0], "pvc-"))
	kind := "PersistentVolumeClaim"
	return v1.ObjectReference{Kind: kind, APIVersion: "v1", Namespace: parts[1], Name: parts[2], UID: uid}, true
}
