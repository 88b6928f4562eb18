package main

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// podSource gives upstream's controller the pods of all nodes. It finds those of this node by
// their present address.
type podSource struct {
	coreinformers.PodInformer
	node string
	own  *ownPods
}

func (s podSource) Informer() cache.SharedIndexInformer {
	return podInformer{s.PodInformer.Informer(), s}
}

type podInformer struct {
	cache.SharedIndexInformer
	source podSource
}

func (i podInformer) GetIndexer() cache.Indexer {
	return podIndexer{i.SharedIndexInformer.GetIndexer(), i.source}
}

// SetTransform ignores upstream's function, which keeps all of a pod.
func (i podInformer) SetTransform(cache.TransformFunc) error {
	return i.SharedIndexInformer.SetTransform(trimPod)
}

type podIndexer struct {
	cache.Indexer
	source podSource
}

// ByIndex has only one index: addresses.
func (i podIndexer) ByIndex(index, address string) ([]any, error) {
	if own, ok := i.source.own.at(address); ok {
		pod, exists, err := i.GetByKey(own.key)
		if err != nil || !exists {
			return nil, err
		}
		return []any{pod}, nil
	}
	pods, err := i.Indexer.ByIndex(index, address)
	return slices.DeleteFunc(pods, func(pod any) bool {
		return pod.(*v1.Pod).Spec.NodeName == i.source.node
	}), err
}

// trimPod keeps what policies refer to, because each node has all pods in memory.
func trimPod(object any) (any, error) {
	pod, ok := object.(*v1.Pod)
	if !ok {
		return object, nil
	}
	// Upstream's controller looks for named ports only in the ordinary containers.
	var containers []v1.Container
	for _, container := range slices.Concat(pod.Spec.Containers, sidecars(pod)) {
		containers = append(containers, v1.Container{Name: container.Name, Ports: container.Ports})
	}
	addresses := pod.Status.PodIPs
	// The status of an ended pod keeps its address, which another pod may have by now.
	if pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed {
		addresses = nil
	}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name:            pod.Name,
			Namespace:       pod.Namespace,
			UID:             pod.UID,
			ResourceVersion: pod.ResourceVersion,
			Labels:          pod.Labels,
		},
		Spec: v1.PodSpec{
			NodeName:    pod.Spec.NodeName,
			HostNetwork: pod.Spec.HostNetwork,
			Containers:  containers,
		},
		Status: v1.PodStatus{Phase: pod.Status.Phase, PodIPs: addresses},
	}, nil
}

func sidecars(pod *v1.Pod) []v1.Container {
	return slices.DeleteFunc(slices.Clone(pod.Spec.InitContainers), func(container v1.Container) bool {
		return container.RestartPolicy == nil || *container.RestartPolicy != v1.ContainerRestartPolicyAlways
	})
}
