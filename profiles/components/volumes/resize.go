package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

const (
	// The size that a helper pod sets. The claim may ask for another one by the time it ends.
	newSize = "slipway.local/size"
	// The pause after a failure.
	resizeAgainAfter = 5 * time.Minute
)

// resizeClaims gives local volumes the size that their claims request. It returns when ctx ends.
func resizeClaims(ctx context.Context, client kubernetes.Interface) {
	source := cache.NewListWatchFromClient(client.CoreV1().RESTClient(), "persistentvolumeclaims", "", fields.Everything())
	claims := cache.NewSharedInformer(source, &v1.PersistentVolumeClaim{}, 0)
	go claims.RunWithContext(ctx)
	paused := cache.NewTTLStore(func(key any) (string, error) { return key.(string), nil }, resizeAgainAfter)
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		// Drops the pauses that have ended.
		paused.List()
		for _, item := range claims.GetStore().List() {
			claim := item.(*v1.PersistentVolumeClaim)
			key := fmt.Sprint(claim.UID, claim.Spec.Resources.Requests.Storage().Value())
			if _, isPaused, _ := paused.GetByKey(key); isPaused || !asksForMore(claim) {
				continue
			}
			if err := resize(ctx, client, claim); err != nil {
				klog.Errorf("growing %s/%s: %v", claim.Namespace, claim.Name, errors.Join(err, paused.Add(key)))
				reference := v1.ObjectReference{Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
				report(ctx, client, reference, "VolumeResizeFailed", err)
			}
		}
	}, 3*time.Second)
}

func asksForMore(claim *v1.PersistentVolumeClaim) bool {
	class := claim.Spec.StorageClassName
	return class != nil && *class == "local-path" && claim.Status.Phase == v1.ClaimBound &&
		claim.Spec.Resources.Requests.Storage().Value() > claim.Status.Capacity.Storage().Value()
}

// resize takes the next step. It never waits, so a machine that is off delays no other volume.
func resize(ctx context.Context, client kubernetes.Interface, claim *v1.PersistentVolumeClaim) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	pods, volumes := client.CoreV1().Pods(metav1.NamespaceSystem), client.CoreV1().PersistentVolumes()
	name := "grow-" + string(claim.UID)
	pod, err := pods.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		volume, err := volumes.Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if pod, err = helperPod(name, volume, claim); err == nil {
			_, err = pods.Create(ctx, pod, metav1.CreateOptions{})
		}
		return err
	case err != nil:
		return err
	case pod.Status.Phase == v1.PodFailed:
		reason := pod.Status.Message
		for _, container := range pod.Status.ContainerStatuses {
			if end := container.State.Terminated; end != nil {
				reason += end.Message
			}
		}
		err = fmt.Errorf("on %s: %s", pod.Spec.NodeName, reason)
	case pod.Status.Phase == v1.PodSucceeded:
		patch := func(part string) []byte {
			return fmt.Appendf(nil, `{%q:{"capacity":{"storage":%q}}}`, part, pod.Annotations[newSize])
		}
		if _, err = volumes.Patch(ctx, claim.Spec.VolumeName, types.MergePatchType, patch("spec"), metav1.PatchOptions{}); err == nil {
			claims := client.CoreV1().PersistentVolumeClaims(claim.Namespace)
			_, err = claims.Patch(ctx, claim.Name, types.MergePatchType, patch("status"), metav1.PatchOptions{}, "status")
		}
	default:
		return nil
	}
	return errors.Join(err, pods.Delete(ctx, name, metav1.DeleteOptions{}))
}

// helperPod completes the template of local-path-provisioner.
func helperPod(name string, volume *v1.PersistentVolume, claim *v1.PersistentVolumeClaim) (*v1.Pod, error) {
	if volume.Spec.Local == nil || volume.Annotations["pv.kubernetes.io/provisioned-by"] != "rancher.io/local-path" {
		return nil, fmt.Errorf("%s is no volume of the add-on local-storage", volume.Name)
	}
	var pod v1.Pod
	template, err := os.ReadFile("/config/helperPod.yaml")
	if err = errors.Join(err, yaml.Unmarshal(template, &pod)); err != nil || len(pod.Spec.Containers) == 0 {
		return nil, errors.Join(errors.New("reading the container of helperPod.yaml"), err)
	}
	path, size := volume.Spec.Local.Path, claim.Spec.Resources.Requests.Storage()
	pod.Name, pod.Annotations = name, map[string]string{newSize: size.String()}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "PersistentVolume", Name: volume.Name, UID: volume.UID}}
	pod.Spec.RestartPolicy = v1.RestartPolicyNever
	pod.Spec.Affinity = &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: volume.Spec.NodeAffinity.Required}}
	pod.Spec.Volumes = []v1.Volume{{Name: "all", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: filepath.Dir(path)}}}}
	helper := &pod.Spec.Containers[0]
	helper.VolumeMounts = []v1.VolumeMount{{Name: "all", MountPath: filepath.Dir(path)}}
	helper.Args = []string{"-a", "grow", "-p", path, "-s", fmt.Sprint(size.Value()), "-b", fmt.Sprint(volume.Spec.Capacity.Storage().Value())}
	helper.TerminationMessagePolicy = v1.TerminationMessageFallbackToLogsOnError
	return &pod, nil
}
