// Enforces network policies on one node of the tests' Kubernetes.
//
// It runs only the policy controller of kube-router, which rejects packets with iptables.
//
//	enforcer KUBECONFIG NODE SERVICE_RANGE
package main

import (
	"log"
	"os"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// watched implements netpol.Informers.
type watched struct{ pods, namespaces, policies cache.SharedIndexInformer }

func (w watched) Pods() cache.SharedIndexInformer            { return w.pods }
func (w watched) Namespaces() cache.SharedIndexInformer      { return w.namespaces }
func (w watched) NetworkPolicies() cache.SharedIndexInformer { return w.policies }

func main() {
	client := must(kubernetes.NewForConfig(must(clientcmd.BuildConfigFromFlags("", os.Args[1]))))
	config := options.NewKubeRouterConfig()
	config.EnableIPv4 = true
	config.HostnameOverride = os.Args[2]
	ranges := must(svcip.NewValidator(svcip.Config{ClusterIPCIDRs: []string{os.Args[3]}, EnableIPv4: true}))

	factory := informers.NewSharedInformerFactory(client, 0)
	objects := watched{
		pods:       factory.Core().V1().Pods().Informer(),
		namespaces: factory.Core().V1().Namespaces().Informer(),
		policies:   factory.Networking().V1().NetworkPolicies().Informer(),
	}
	never := make(chan struct{})
	factory.Start(never)
	factory.WaitForCacheSync(never)

	tables, sets, err := netpol.NewIPTablesHandlers(config)
	check(err)
	controller := must(netpol.NewNetworkPolicyController(
		client, config, objects, &sync.Mutex{}, nil, tables, sets, ranges, nil))

	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	var running sync.WaitGroup
	running.Add(1)
	go controller.Run(heartbeats, never, &running)
	// The controller stops if nothing takes its heartbeats.
	for range heartbeats {
	}
}
