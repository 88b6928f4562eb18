// Command settings lists the flags, config fields, feature gates and admission plugins of Kubernetes,
// in lines of OWNER NAME KIND.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	audit "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/util/feature"
	proxyconfig "k8s.io/kube-proxy/config/v1alpha1"
	schedulerconfig "k8s.io/kube-scheduler/config/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
	controllermanager "k8s.io/kubernetes/cmd/kube-controller-manager/app"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app/options"
	admission "k8s.io/kubernetes/pkg/kubeapiserver/options"
	podsecurity "k8s.io/pod-security-admission/admission/api/v1"
)

var (
	logging = regexp.MustCompile(`^(v|vmodule|log-flush-frequency)$`)
	file    = regexp.MustCompile(`(file|-config|kubeconfig|sni-cert-key)$`)
	kinds   = map[string]string{
		"bool": "bool", "duration": "duration", "float32": "number", "float64": "number", "Level": "integer",
		"int": "integer", "int32": "integer", "int64": "integer", "uint": "integer", "uint16": "integer",
		"uint32": "integer", "uint64": "integer",
	}
)

func main() {
	flags("kube-apiserver", apiserver.NewAPIServerCommand().Flags())
	flags("kube-controller-manager", controllermanager.NewControllerManagerCommand().Flags())
	flags("kube-scheduler", scheduler.NewSchedulerCommand().Flags())
	flags("kube-proxy", proxy.NewProxyCommand().Flags())
	flags("kubelet", kubeletFlags())
	fields("kube-scheduler", "", reflect.TypeFor[schedulerconfig.KubeSchedulerConfiguration]())
	fields("kube-proxy", "", reflect.TypeFor[proxyconfig.KubeProxyConfiguration]())
	fields("kubelet", "", reflect.TypeFor[kubeletconfig.KubeletConfiguration]())
	fields("audit-policy", "", reflect.TypeFor[audit.Policy]())
	fields("pod-security", "", reflect.TypeFor[podsecurity.PodSecurityConfiguration]())
	for name, gate := range feature.DefaultMutableFeatureGate.GetAll() {
		if gate.LockToDefault {
			fmt.Println("feature-gate", name, gate.Default)
		} else {
			fmt.Println("feature-gate", name, "true|false")
		}
	}
	for _, name := range admission.AllOrderedPlugins {
		fmt.Println("admission-plugin", name, "-")
	}
}

// The kubelet's command keeps its flags to itself.
func kubeletFlags() *pflag.FlagSet {
	set := pflag.NewFlagSet("kubelet", pflag.PanicOnError)
	config, err := kubelet.NewKubeletConfiguration()
	if err != nil {
		panic(err)
	}
	kubelet.NewKubeletFlags().AddFlags(set)
	kubelet.AddKubeletConfigFlags(set, config)
	return set
}

func flags(program string, set *pflag.FlagSet) {
	set.VisitAll(func(flag *pflag.Flag) {
		kind := cmp.Or(kinds[flag.Value.Type()], "text")
		switch {
		case logging.MatchString(flag.Name):
		// With a config file, programs ignore these flags or warn of them.
		case program == "kube-proxy", strings.Contains(flag.Deprecated, "config file"),
			strings.Contains(flag.Usage, "ignored if a config file"):
			kind = "field"
		case flag.Name == "feature-gates":
			kind = "feature-gate"
		case strings.HasSuffix(flag.Name, "able-admission-plugins"):
			kind = "admission-plugin"
		// The kubelet can read files that pods have put on the machine.
		case program != "kubelet" && flag.Name != "runtime-config" && file.MatchString(flag.Name):
			kind = "file"
		}
		fmt.Println(program, "--"+flag.Name, kind)
	})
}

func fields(owner, prefix string, structure reflect.Type) {
	for i := range structure.NumField() {
		member := structure.Field(i)
		name, _, _ := strings.Cut(member.Tag.Get("json"), ",")
		if name == "" && member.Anonymous {
			fields(owner, prefix, member.Type)
		} else if name != "" && name != "-" {
			field(owner, prefix+name, member.Type)
		}
	}
}

func field(owner, path string, value reflect.Type) {
	kind := cmp.Or(kinds[value.Kind().String()], "text")
	switch {
	case value.Kind() == reflect.Pointer:
		field(owner, path, value.Elem())
		return
	case value == reflect.TypeFor[meta.Duration]():
		kind = "duration"
	case value == reflect.TypeFor[meta.ObjectMeta](), reflect.PointerTo(value).Implements(reflect.TypeFor[json.Unmarshaler]()):
		kind = "any"
	case value.Kind() == reflect.Struct:
		kind = "table"
		fields(owner, path+"/", value)
	case value.Kind() == reflect.Map:
		kind = "table"
		field(owner, path+"/*", value.Elem())
	case value.Kind() == reflect.Slice && value.Elem().Kind() != reflect.Uint8:
		kind = "list"
		field(owner, path+"/*", value.Elem())
	}
	fmt.Println(owner, path, kind)
}
