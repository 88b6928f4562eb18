package main

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

// export is a directory of an NFS server. Each volume is a directory in it.
type export struct {
	server, path string
	// Where this program finds the export.
	mounted string
}

func provisionNFS(ctx context.Context, client kubernetes.Interface, export export) error {
	// The Deployment runs one pod at a time.
	provisioner := controller.NewProvisionController(ctx, client, "slipway.local/nfs", export,
		controller.LeaderElection(false),
		// Servers return.
		controller.FailedProvisionThreshold(0), controller.FailedDeleteThreshold(0))
	provisioner.Run(ctx)
	return nil
}

// Provision implements controller.Provisioner.
func (e export) Provision(_ context.Context, options controller.ProvisionOptions) (*v1.PersistentVolume, controller.ProvisioningState, error) {
	claim := options.PVC
	if err := refuseDataSource(claim); err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	// People look for a claim's files on the server.
	name := strings.Join([]string{claim.Namespace, claim.Name, options.PVName}, "_")
	directory := filepath.Join(e.mounted, name)
	if err := os.MkdirAll(directory, 0o777); err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	// Pods run as any user. The umask does not apply to chmod.
	if err := os.Chmod(directory, 0o777); err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: options.PVName},
		Spec: v1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: *options.StorageClass.ReclaimPolicy,
			AccessModes:                   claim.Spec.AccessModes,
			MountOptions:                  options.StorageClass.MountOptions,
			Capacity:                      v1.ResourceList{v1.ResourceStorage: claim.Spec.Resources.Requests[v1.ResourceStorage]},
			PersistentVolumeSource: v1.PersistentVolumeSource{
				NFS: &v1.NFSVolumeSource{Server: e.server, Path: path.Join(e.path, name)},
			},
		},
	}, controller.ProvisioningFinished, nil
}

// Delete implements controller.Provisioner.
func (e export) Delete(_ context.Context, volume *v1.PersistentVolume) error {
	source := volume.Spec.NFS
	if source == nil || source.Server != e.server || path.Dir(source.Path) != path.Clean(e.path) {
		return fmt.Errorf("%s is not on %s:%s: remove its files on its server, and then the PersistentVolume",
			volume.Name, e.server, e.path)
	}
	return os.RemoveAll(filepath.Join(e.mounted, path.Base(source.Path)))
}
