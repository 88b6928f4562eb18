package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var errDataSource = errors.New("this StorageClass cannot copy a dataSource: create the claim without it, and copy the files with a pod")

// refuseDataSource refuses clones and restores, which would get an empty volume.
func refuseDataSource(claim *v1.PersistentVolumeClaim) error {
	if claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil {
		return errDataSource
	}
	return nil
}

// checkClaim asks for the claim of a local volume, because local-path-provisioner passes only its size.
func checkClaim(ctx context.Context, path string) error {
	reference, ok := claimOf(path)
	if !ok {
		return nil
	}
	client, err := connect()
	if err != nil {
		return fmt.Errorf("reading the claim: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	claim, err := client.CoreV1().PersistentVolumeClaims(reference.Namespace).Get(ctx, reference.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading the claim: %w", err)
	}
	return refuseDataSource(claim)
}
