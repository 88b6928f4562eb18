package main

import (
	"context"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
)

// report shows the reason of a failure in `kubectl describe pvc`, where local-path-provisioner only
// says that its helper pod has timed out.
func report(ctx context.Context, client kubernetes.Interface, claim v1.ObjectReference, kind string, reason error) {
	now := metav1.Now()
	event := &v1.Event{
		ObjectMeta:     metav1.ObjectMeta{GenerateName: claim.Name + ".", Namespace: claim.Namespace},
		InvolvedObject: claim,
		Type:           v1.EventTypeWarning,
		Reason:         kind,
		Message:        reason.Error(),
		Source:         v1.EventSource{Component: "local-storage"},
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if _, err := client.CoreV1().Events(claim.Namespace).Create(ctx, event, metav1.CreateOptions{}); err != nil {
		klog.Errorf("reporting to the claim: %v", err)
	}
}
