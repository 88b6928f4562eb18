package main

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
)

// pod has its name as its UID and as its label `app`.
func pod(namespace, name, node, address string) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: name, UID: types.UID(name), Labels: map[string]string{"app": name},
		},
		Spec:   v1.PodSpec{NodeName: node},
		Status: v1.PodStatus{PodIPs: []v1.PodIP{{IP: address}}},
	}
}

func indexer(t *testing.T, indexers cache.Indexers, objects ...any) cache.Indexer {
	t.Helper()
	indexers[cache.NamespaceIndex] = cache.MetaNamespaceIndexFunc
	store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, indexers)
	for _, object := range objects {
		if err := store.Add(object); err != nil {
			t.Fatal(err)
		}
	}
	return store
}

func selecting(t *testing.T, selector metav1.LabelSelector) selection {
	t.Helper()
	policy := &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "policy"},
		Spec:       networkingv1.NetworkPolicySpec{PodSelector: selector},
	}
	pods := indexer(t, cache.Indexers{}, pod("shop", "db", "w1", ""), pod("shop", "web", "w1", ""), pod("blog", "db", "w1", ""))
	return selection{
		corelisters.NewPodLister(pods),
		networkinglisters.NewNetworkPolicyLister(indexer(t, cache.Indexers{}, policy)),
	}
}

func TestPoliciesIsolateThePodsThatTheySelectInTheirNamespace(t *testing.T) {
	present := map[string]ownPod{
		"10.0.0.2": {"shop/db", "db"},
		"10.0.0.3": {"shop/web", "web"},
		"10.0.0.4": {"blog/db", "db"},
	}
	shop := classified{open: []string{"10.0.0.4"}, isolated: []string{"10.0.0.2", "10.0.0.3"}}
	for name, test := range map[string]struct {
		selector metav1.LabelSelector
		want     classified
	}{
		"a label": {
			metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
			classified{open: []string{"10.0.0.3", "10.0.0.4"}, isolated: []string{"10.0.0.2"}},
		},
		"all pods": {metav1.LabelSelector{}, shop},
		"an unknown operator": {
			metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: "app", Operator: "Like"}}},
			shop,
		},
	} {
		if got := selecting(t, test.selector).classify(present); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: the pods are %+v instead of %+v", name, got, test.want)
		}
	}
}

func TestUnknownPodsAndNamesakesAreNeitherOpenNorIsolated(t *testing.T) {
	present := map[string]ownPod{"10.0.0.2": {"shop/new", "new"}, "10.0.0.3": {"blog/db", "another"}}
	if got := selecting(t, metav1.LabelSelector{}).classify(present); !reflect.DeepEqual(got, classified{}) {
		t.Errorf("the pods are %+v", got)
	}
}

func TestOwnPodsAreFoundByTheirPresentAddress(t *testing.T) {
	own := &ownPods{directory: t.TempDir()}
	for name, text := range map[string]string{"10.0.0.9": "shop/db db\n", "10.0.0.8.next": "shop/web web\n", "10.0.0.7": ""} {
		if err := os.WriteFile(filepath.Join(own.directory, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if present, err := own.read(); err != nil || len(present) != 1 {
		t.Fatalf("the files name %v, %v", present, err)
	}
	byAddress := cache.Indexers{"address": func(object any) ([]string, error) {
		return []string{object.(*v1.Pod).Status.PodIPs[0].IP}, nil
	}}
	// The API server has the address of db from before a reboot.
	db, remote := pod("shop", "db", "w1", "10.0.0.2"), pod("shop", "web", "w2", "10.0.1.2")
	pods := podIndexer{indexer(t, byAddress, db, remote), podSource{node: "w1", own: own}}
	for address, want := range map[string][]any{"10.0.0.9": {db}, "10.0.0.2": {}, "10.0.1.2": {remote}} {
		if got, err := pods.ByIndex("address", address); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s belongs to %v, %v", address, got, err)
		}
	}
}

func TestTrimmedPodsKeepLabelsPortsAndAddresses(t *testing.T) {
	want := pod("shop", "db", "w1", "10.0.0.2")
	want.Spec.Containers = []v1.Container{{Name: "db", Ports: []v1.ContainerPort{{Name: "sql", ContainerPort: 5432}}}}
	whole := want.DeepCopy()
	whole.Annotations = map[string]string{"large": "text"}
	whole.Spec.Containers[0].Env = []v1.EnvVar{{Name: "PASSWORD", Value: "secret"}}
	if got, err := trimPod(whole); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the pod is %v, %v", got, err)
	}
}

func trimmed(t *testing.T, pod *v1.Pod) *v1.Pod {
	t.Helper()
	got, err := trimPod(pod)
	if err != nil {
		t.Fatal(err)
	}
	return got.(*v1.Pod)
}

func TestEndedPodsHaveNoAddress(t *testing.T) {
	for phase, want := range map[v1.PodPhase]int{v1.PodPending: 1, v1.PodRunning: 1, v1.PodSucceeded: 0, v1.PodFailed: 0} {
		job := pod("shop", "job", "w2", "10.0.1.2")
		job.Status.Phase = phase
		if got := trimmed(t, job).Status.PodIPs; len(got) != want {
			t.Errorf("a pod in the phase %s has the addresses %v", phase, got)
		}
	}
}

func TestSidecarsHaveNamedPortsAndOtherInitContainersHaveNone(t *testing.T) {
	always := v1.ContainerRestartPolicyAlways
	ports := []v1.ContainerPort{{Name: "metrics", ContainerPort: 9090}}
	web := pod("shop", "web", "w1", "10.0.0.2")
	web.Spec.InitContainers = []v1.Container{{Name: "setup", Ports: ports}, {Name: "exporter", Ports: ports, RestartPolicy: &always}}
	want := []v1.Container{{Name: "exporter", Ports: ports}}
	if got := trimmed(t, web).Spec.Containers; !reflect.DeepEqual(got, want) {
		t.Errorf("the containers are %v", got)
	}
}
