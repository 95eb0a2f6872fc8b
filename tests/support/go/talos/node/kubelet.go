package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

// kubelet runs no pods. On the machines in QEMU, it reports the control plane's static pods as
// Ready, because the agent waits for them after a reboot.
func kubelet() {
	arguments, err := os.ReadFile("/proc/cmdline")
	must(err)
	isEmulated := bytes.Contains(arguments, []byte("talos.platform=metal"))
	for _, flag := range os.Args {
		if node, found := strings.CutPrefix(flag, "--hostname-override="); found && isEmulated {
			go serveStaticPods(node, selfSign(node))
		}
	}
	must(http.ListenAndServe("127.0.0.1:10248", respond([]byte("ok"))))
}

func serveStaticPods(node string, certificate tls.Certificate) {
	var pods []object
	for _, component := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler"} {
		pods = append(pods, object{
			"metadata": object{
				"name":        component + "-" + node,
				"namespace":   "kube-system",
				"annotations": object{"kubernetes.io/config.source": "http"},
			},
			"status": object{"phase": "Running", "conditions": []object{{"type": "Ready", "status": "True"}}},
		})
	}
	list, err := json.Marshal(object{"items": pods})
	must(err)
	listener, err := tls.Listen("tcp", "127.0.0.1:10250", &tls.Config{Certificates: []tls.Certificate{certificate}})
	must(err)
	must(http.Serve(listener, respond(list)))
}

// selfSign creates a serving certificate, and stores it in the file that Talos trusts.
func selfSign(node string) tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	template := &x509.Certificate{DNSNames: []string{node}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(err)
	must(os.MkdirAll("/var/lib/kubelet/pki", 0o755))
	must(os.WriteFile("/var/lib/kubelet/pki/kubelet.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func respond(body []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if _, err := w.Write(body); err != nil {
			log.Print(err)
		}
	}
}
