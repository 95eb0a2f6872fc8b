package main

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/container"
	"github.com/siderolabs/talos/pkg/machinery/config/types/k8s"
)

// adaptKubernetes changes the settings that cannot work in the lab.
func adaptKubernetes(generated config.Provider) config.Provider {
	documents := generated.Documents()
	kept := documents[:0]
	for _, document := range documents {
		switch document := document.(type) {
		case *k8s.KubeFlannelCNIConfigV1Alpha1:
			continue // replaced by pod-network.sh
		case *k8s.KubeCoreDNSConfigV1Alpha1:
			document.PodEnabled = new(false)
		case *k8s.KubeProxyConfigV1Alpha1:
			// In nftables mode, kube-proxy loses Services with nft 1.0.6.
			document.ProxyMode = "iptables"
		case *k8s.KubeletConfigV1Alpha1:
			document.KubeletConfig.Object = map[string]any{
				// cgroup v1 may own the controllers.
				"cgroupsPerQOS":          false,
				"enforceNodeAllocatable": []any{"none"},
				// The nodes share the host's disk, so percentages of it have no meaning.
				"evictionHard":                map[string]any{"nodefs.available": "500Mi"},
				"imageGCHighThresholdPercent": 100,
			}
		}
		kept = append(kept, document)
	}
	return get(container.New(kept...))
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
