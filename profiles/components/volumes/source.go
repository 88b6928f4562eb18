package main

import (
	"errors"

	v1 "k8s.io/api/core/v1"
)

var errDataSource = errors.New("this StorageClass cannot copy a dataSource: create the claim without it, and copy the files with a pod")

// refuseDataSource refuses clones and restores, which would get an empty volume.
func refuseDataSource(claim *v1.PersistentVolumeClaim) error {
	if claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil {
		return errDataSource
	}
	return nil
}
