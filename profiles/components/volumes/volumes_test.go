package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storage "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

func TestFullVolumesLeaveTheReserve(t *testing.T) {
	const mib = 1 << 20
	volume := quota{hardBlocks: 100 * 1024, usedBytes: 40 * mib}
	// 250 MiB are reserved, and the volume may grow by 60 MiB.
	for free, missing := range map[uint64]uint64{500 * mib: 0, 310 * mib: 0, 309 * mib: mib, 0: 310 * mib} {
		if got := missingSpace(1000*mib, free, []quota{volume}); got != missing {
			t.Errorf("with %d MiB free, %d bytes are missing instead of %d", free/mib, got, missing)
		}
	}
	grown := quota{hardBlocks: 1024, usedBytes: 40 * mib}
	if got := missingSpace(1000*mib, 250*mib, []quota{grown}); got != 0 {
		t.Errorf("a volume above its limit needs %d more bytes", got)
	}
}

func TestALargeDiskKeepsAtMost20GiBForGrowth(t *testing.T) {
	const gib = 1 << 30
	if got := missingSpace(4000*gib, 619*gib, nil); got != gib {
		t.Errorf("%d bytes are missing", got)
	}
}

func TestVolumesGetTheirShareOfInodes(t *testing.T) {
	for size, want := range map[uint64]uint64{1: 1, 16 << 20: 1025, 4 << 30: 1<<18 + 1} {
		if got := shareOfInodes(size, 8<<30, 1<<19); got != want {
			t.Errorf("a volume of %d bytes has %d inodes instead of %d", size, got, want)
		}
	}
}

func TestAClaimWithADataSourceGetsNoEmptyVolume(t *testing.T) {
	export := export{mounted: t.TempDir()}
	for _, spec := range []v1.PersistentVolumeClaimSpec{
		{DataSource: &v1.TypedLocalObjectReference{Name: "original"}},
		{DataSourceRef: &v1.TypedObjectReference{Name: "original"}},
	} {
		options := controller.ProvisionOptions{PVC: &v1.PersistentVolumeClaim{Spec: spec}}
		if _, _, err := export.Provision(context.Background(), options); !errors.Is(err, errDataSource) {
			t.Errorf("the error is %v", err)
		}
	}
}

func TestAClaimAvoidsEachFullNodeUntilTheSchedulerReturnsToOne(t *testing.T) {
	earlier := ""
	for _, step := range [][2]string{{"w1", "w1"}, {"w2", "w1,w2"}, {"w3", "w1,w2,w3"}, {"w2", "w2"}} {
		if earlier = strings.Join(avoided(earlier, step[0]), ","); earlier != step[1] {
			t.Errorf("after %s, the claim avoids %s instead of %s", step[0], earlier, step[1])
		}
	}
}

func TestDirectoriesNameTheirClaim(t *testing.T) {
	claim, ok := claimOf("/var/volumes/pvc-6a4b_team-a_data-db-0")
	if !ok || claim.Namespace != "team-a" || claim.Name != "data-db-0" || claim.UID != "6a4b" {
		t.Errorf("the claim is %v", claim)
	}
	if _, ok := claimOf("/var/volumes/lost+found"); ok {
		t.Error("another directory has a claim")
	}
}

func TestVolumesOnAnExportAreCreatedAndRemoved(t *testing.T) {
	export := export{server: "10.0.0.5", path: "/exports/", mounted: t.TempDir()}
	policy := v1.PersistentVolumeReclaimDelete
	options := controller.ProvisionOptions{
		PVName:       "pvc-1",
		StorageClass: &storage.StorageClass{ReclaimPolicy: &policy},
		PVC:          &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "shared"}},
	}
	// An interrupted call is repeated.
	var volume *v1.PersistentVolume
	for range 2 {
		var err error
		if volume, _, err = export.Provision(context.Background(), options); err != nil {
			t.Fatal(err)
		}
	}
	if source := volume.Spec.NFS; source.Server != "10.0.0.5" || source.Path != "/exports/team_shared_pvc-1" {
		t.Errorf("the volume is at %v", source)
	}
	directory := filepath.Join(export.mounted, "team_shared_pvc-1")
	if info, err := os.Stat(directory); err != nil || info.Mode().Perm() != 0o777 {
		t.Errorf("the directory is %v, %v", info, err)
	}
	moved := export
	moved.server = "10.0.0.6"
	if err := moved.Delete(context.Background(), volume); err == nil {
		t.Error("a volume of another server was removed")
	}
	if err := export.Delete(context.Background(), volume); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(directory); !os.IsNotExist(err) {
		t.Errorf("the directory is still there: %v", err)
	}
}
