// lab: what the lab needs besides the nodes, made with Talos' own client library.
package main

import (
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/client"
	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	role "github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func get[T any](value T, err error) T {
	must(err)
	return value
}

func main() {
	log.SetFlags(log.Ltime)
	switch args := os.Args[2:]; os.Args[1] {
	case "serve":
		serve(args[0], args[1:])
	case "join":
		join(args[0], args[1], args[2])
	case "bootstrap":
		until("etcd to wait for its bootstrap", func(ctx context.Context) error {
			c, err := client.New(ctx, client.WithConfigFromFile(filepath.Join(args[0], "talosconfig")), client.WithEndpoints(args[1]))
			must(err)
			defer c.Close() //nolint:errcheck
			services, err := c.ServiceInfo(ctx, "etcd")
			if err != nil || len(services) == 0 || services[0].Service.State != "Preparing" {
				return fmt.Errorf("not yet: %v", err)
			}
			return c.Bootstrap(ctx, &machine.BootstrapRequest{})
		})
	case "push": // DIR REGISTRY REFERENCE LAYER
		mirror(args[1]).pushLayer(args[2], get(os.ReadFile(args[3])), v1.Config{})
	case "proxy":
		runProxy(args[0], args[1:])
	default:
		log.Fatal("serve, join, bootstrap, push or proxy")
	}
}

func until(what string, done func(context.Context) error) {
	var err error
	for begun := time.Now(); time.Since(begun) < 2*time.Minute; time.Sleep(300 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err = done(ctx)
		cancel()
		if err == nil {
			return
		}
	}
	log.Fatalf("waited in vain for %s: %v", what, err)
}

// generated writes controlplane.yaml, worker.yaml and a talosconfig. An empty version means that
// the nodes do not run Kubernetes.
func generated(dir, mirror, discovery, endpoint, talos, version string, cilium bool, ips []string) {
	contract := get(config.ParseContractFromVersion(talos))
	bundle, err := secrets.NewBundle(secrets.NewFixedClock(time.Now().Add(-time.Hour)), contract)
	must(err)
	options := []generate.Option{
		generate.WithVersionContract(contract), generate.WithSecretsBundle(bundle),
		generate.WithEndpointList(ips), generate.WithAdditionalSubjectAltNames(append([]string{virtualIP}, ips...)),
		generate.WithClusterDiscovery(true), generate.WithSkipUnattendedInstallConfig(true),
		generate.WithAllowSchedulingOnControlPlanes(version != ""),
	}
	for _, image := range []string{constants.EtcdImage, constants.KubeletImage, installerRepository} {
		host, _, _ := strings.Cut(image, "/")
		options = append(options, generate.WithRegistryMirror(host, "http://"+mirror))
	}
	input, err := generate.NewInput("lab", "https://"+endpoint+":6443", cmp.Or(version, constants.DefaultKubernetesVersion), options...)
	must(err)
	for _, kind := range []role.Type{role.TypeControlPlane, role.TypeWorker} {
		made := get(input.Config(kind))
		if version != "" {
			made = adaptKubernetes(made, cilium)
		}
		// Talos would wait for a time server.
		text := append(get(made.Bytes()), "---\napiVersion: v1alpha1\nkind: TimeSyncConfig\nenabled: false\n"...)
		text = bytes.ReplaceAll(text, []byte(constants.DefaultDiscoveryServiceEndpoint), []byte("http://"+discovery+"/"))
		// A configuration for Talos 1.13 leaves the default endpoint out.
		text = bytes.Replace(text, []byte("service: {}"), []byte("service: {endpoint: 'http://"+discovery+"/'}"), 1)
		must(os.WriteFile(filepath.Join(dir, kind.String()+".yaml"), text, 0o600))
	}
	talosconfig, err := input.Talosconfig()
	must(err)
	must(talosconfig.Save(filepath.Join(dir, "talosconfig")))
}

// join gives a node in maintenance mode its configuration.
func join(dir, hostname, ip string) {
	file := "controlplane.yaml"
	if strings.HasPrefix(hostname, "worker") {
		file = "worker.yaml"
	}
	text, err := os.ReadFile(filepath.Join(dir, file))
	must(err)
	text = bytes.Replace(text, []byte("auto: stable"), []byte("hostname: "+hostname), 1)
	until(hostname+" to take its configuration", func(ctx context.Context) error {
		c, err := client.New(ctx, client.WithMaintenanceMode(ip, nil))
		must(err)
		defer c.Close() //nolint:errcheck
		_, err = c.ApplyConfiguration(ctx, &machine.ApplyConfigurationRequest{Data: text, Mode: machine.ApplyConfigurationRequest_AUTO})
		return err
	})
}

// serve runs the services that the nodes depend on, and writes DIR/talosconfig once they are ready.
//
//	lab serve DIR -talos DIR [-kubernetes DIR -addons DIR -release DIR] REGISTRY DISCOVERY NODE...
func serve(dir string, args []string) {
	var talos, kubernetes []string
	collect := func(dirs *[]string) func(string) error {
		return func(dir string) error { *dirs = append(*dirs, dir); return nil }
	}
	flag.Func("talos", "output of build-talos-release.sh; may be repeated, and the nodes start with the first", collect(&talos))
	flag.Func("kubernetes", "output of build-cluster.sh, likewise; without it, the kubelet is a stub", collect(&kubernetes))
	addons := flag.String("addons", "", "output of build-addons.sh")
	cilium := flag.String("cilium", "", "output of build-cilium.sh; with it, Talos deploys neither Flannel nor kube-proxy")
	release := flag.String("release", "", "output of release.sh, served at /release/")
	must(flag.CommandLine.Parse(args))
	address, discovery, ips := flag.Arg(0), flag.Arg(1), flag.Args()[2:]

	images := startMirror(address)
	images.serveSecurely(dir)
	for _, dir := range talos {
		images.pushTalos(dir)
	}
	endpoint, version := ips[0], ""
	if kubernetes == nil {
		images.pushProgram(constants.KubeletImage+":v"+constants.DefaultKubernetesVersion, filepath.Join(filepath.Dir(get(os.Executable())), "kubelet"))
	} else {
		version = versionOf(kubernetes[0])
		for _, dir := range kubernetes {
			images.pushKubernetes(dir)
		}
		images.pushAddons(*addons)
		images.pushProgram("ghcr.io/lab/probe:1", filepath.Join(filepath.Dir(get(os.Executable())), "probe"))
		if *cilium != "" {
			images.pushLayer("ghcr.io/cilium/cilium:lab", layer(*cilium, "cilium"), v1.Config{})
		}
		images.pushArchive(filepath.Join(*release, "image.tar"))
		http.Handle("/release/", http.StripPrefix("/release/", http.FileServer(http.Dir(*release))))
		endpoint, _, _ = strings.Cut(address, ":")
		go balance(endpoint, ips)
	}
	generated(dir, address, discovery, endpoint, versionOf(talos[0]), version, *cilium != "", ips)
	select {}
}

// versionOf returns the version in the output of a build script.
func versionOf(dir string) string {
	return strings.TrimSpace(string(get(os.ReadFile(filepath.Join(dir, "version")))))
}
