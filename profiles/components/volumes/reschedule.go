package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
)

const (
	// The scheduler's choice for a claim. It chooses again when a provisioner removes it.
	selectedNode = "volume.kubernetes.io/selected-node"
	// The nodes that had no room for a claim, with commas between them.
	fullNodes = "slipway.local/full-nodes"
	// The scheduler pauses for up to 10 s after a failure. The helper pod has a minute.
	scheduleWithin = 20 * time.Second
)

// The scheduler knows the free space only of CSI drivers, so it would choose the same node again.
// This taint outweighs a preferred node affinity, and still allows any pod on the node.
var noRoom = v1.Taint{Key: "slipway.local/no-room-for-volume", Effect: v1.TaintEffectPreferNoSchedule}

// reschedule lets the scheduler choose another node for a claim that does not fit on this one.
func reschedule(ctx context.Context, client kubernetes.Interface, claim *v1.PersistentVolumeClaim) (err error) {
	if claim.Annotations[selectedNode] == "" {
		return nil
	}
	nodes := avoided(claim.Annotations[fullNodes], claim.Annotations[selectedNode])
	defer func() {
		// Also after a signal.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		err = errors.Join(err, setTaints(ctx, client, nodes, false))
	}()
	ctx, cancel := context.WithTimeout(ctx, scheduleWithin)
	defer cancel()
	if err := setTaints(ctx, client, nodes, true); err != nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"resourceVersion": claim.ResourceVersion,
		"annotations":     map[string]any{selectedNode: nil, fullNodes: strings.Join(nodes, ",")},
	}})
	if err != nil {
		return err
	}
	claims := client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	if _, err := claims.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return err
	}
	return wait.PollUntilContextCancel(ctx, 500*time.Millisecond, false, func(ctx context.Context) (bool, error) {
		now, err := claims.Get(ctx, claim.Name, metav1.GetOptions{})
		return err == nil && now.Annotations[selectedNode] != "", err
	})
}

// avoided adds a node to those that had no room. When the scheduler has returned to one of them, a
// new round begins, because others may have room now.
func avoided(earlier, node string) []string {
	nodes := strings.FieldsFunc(earlier, func(r rune) bool { return r == ',' })
	if slices.Contains(nodes, node) {
		return []string{node}
	}
	return append(nodes, node)
}

// setTaints gives the taint to the named nodes or takes it from them.
func setTaints(ctx context.Context, client kubernetes.Interface, names []string, wanted bool) error {
	var failures []error
	for _, name := range names {
		err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
			node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			taints := slices.DeleteFunc(node.Spec.Taints, func(taint v1.Taint) bool { return taint.Key == noRoom.Key })
			if wanted {
				taints = append(taints, noRoom)
			}
			patch, err := json.Marshal(map[string]any{
				"metadata": map[string]any{"resourceVersion": node.ResourceVersion},
				"spec":     map[string]any{"taints": taints},
			})
			if err == nil {
				_, err = client.CoreV1().Nodes().Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
			}
			return err
		})
		if err != nil && !apierrors.IsNotFound(err) {
			failures = append(failures, fmt.Errorf("changing the taints of %s: %w", name, err))
		}
	}
	return errors.Join(failures...)
}
