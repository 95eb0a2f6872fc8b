package main

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
	core "github.com/siderolabs/talos/pkg/machinery/config/config"
	"github.com/siderolabs/talos/pkg/machinery/config/container"
	"github.com/siderolabs/talos/pkg/machinery/config/types/k8s"
	"github.com/siderolabs/talos/pkg/machinery/config/types/network"
	"github.com/siderolabs/talos/pkg/machinery/config/types/v1alpha1"
)

// virtualIP moves between the control planes. tests/support/bed/src/cluster has the same address.
const virtualIP = "10.77.0.5"

// adaptKubernetes changes the settings that cannot work in the lab, in the form that the
// configuration has them, and gives a control plane the virtual IP.
func adaptKubernetes(generated config.Provider, cilium bool) config.Provider {
	// In nftables mode, kube-proxy loses Services with nft 1.0.6.
	const proxyMode = "iptables"
	kubelet := map[string]any{
		// cgroup v1 may own the controllers.
		"cgroupsPerQOS":          false,
		"enforceNodeAllocatable": []any{"none"},
		// The nodes share the host's disk, so percentages of it have no meaning.
		"evictionHard":                map[string]any{"nodefs.available": "500Mi"},
		"imageGCHighThresholdPercent": 100,
	}
	documents := slices.DeleteFunc(generated.Documents(), func(document core.Document) bool {
		return cilium && document.Kind() == "KubeFlannelCNIConfig"
	})
	for _, document := range documents {
		switch document := document.(type) {
		case *k8s.KubeProxyConfigV1Alpha1:
			document.ProxyMode = proxyMode
			if cilium {
				document.ProxyEnabled = new(false)
			}
		case *k8s.KubeletConfigV1Alpha1:
			document.KubeletConfig.Object = kubelet
		case *v1alpha1.Config:
			if settings := document.MachineConfig.MachineKubelet; settings != nil { //nolint:staticcheck // Talos 1.13
				settings.KubeletExtraConfig.Object = kubelet
			}
			if settings := document.ClusterConfig.ProxyConfig; settings != nil { //nolint:staticcheck // Talos 1.13
				settings.ModeConfig = proxyMode
				if cilium {
					settings.Disabled = new(true)
					document.ClusterConfig.ClusterNetwork.CNI = &v1alpha1.CNIConfig{CNIName: "none"} //nolint:staticcheck // Talos 1.13
				}
			}
		}
	}
	if generated.Machine().Type().IsControlPlane() {
		vip := network.NewLayer2VIPConfigV1Alpha1(virtualIP)
		vip.LinkName = "eth0"
		documents = append(documents, vip)
	}
	return get(container.New(documents...))
}

// balance serves the cluster endpoint: it forwards each connection to the first ready API server.
func balance(host string, ips []string) {
	ready := make([]atomic.Bool, len(ips))
	// The probe sends no credentials, and clients verify the server through the forwarded connection.
	probe := http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	for i, ip := range ips {
		go func() {
			for range time.Tick(time.Second) {
				response, err := probe.Head("https://" + ip + ":6443/readyz")
				ready[i].Store(err == nil && response.StatusCode == http.StatusOK)
			}
		}()
	}
	listener := get(net.Listen("tcp", host+":6443"))
	for {
		client := get(listener.Accept())
		go func() {
			defer client.Close() //nolint:errcheck
			// If no server is ready, one that accepts connections is better than none.
			for _, wanted := range []bool{true, false} {
				for i, ip := range ips {
					if ready[i].Load() == wanted && forward(client, ip+":6443") {
						return
					}
				}
			}
		}()
	}
}

// forward copies data in both directions. It returns false if it cannot connect.
func forward(client net.Conn, address string) bool {
	server, err := net.DialTimeout("tcp", address, 300*time.Millisecond)
	if err != nil {
		return false
	}
	go func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	}()
	_, _ = io.Copy(client, server)
	return true
}
