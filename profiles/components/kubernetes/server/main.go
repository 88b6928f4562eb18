// Command server holds what a control plane machine runs: the three servers, and
// kubelet and kube-proxy, because control planes run pods as well.
package main

import (
	"context"
	_ "time/tzdata" // a CronJob may name a time zone, and the images carry no zoneinfo

	"github.com/spf13/cobra"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
	controllermanager "k8s.io/kubernetes/cmd/kube-controller-manager/app"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app"
	kubelet "k8s.io/kubernetes/cmd/kubelet/app"

	"slipway.local/kubernetes/multicall"
)

func main() {
	multicall.Run(map[string]func() *cobra.Command{
		"kube-apiserver":          apiserver.NewAPIServerCommand,
		"kube-controller-manager": func() *cobra.Command { return endsAfterPause(controllermanager.NewControllerManagerCommand()) },
		"kube-proxy":              proxy.NewProxyCommand,
		"kube-scheduler":          func() *cobra.Command { return endsAfterPause(scheduler.NewSchedulerCommand()) },
		"kubelet":                 func() *cobra.Command { return kubelet.NewKubeletCommand(context.Background()) },
	})
}
