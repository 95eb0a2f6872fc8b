package main

import (
	"archive/tar"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

const (
	// pauseImage is containerd's default sandbox image.
	pauseImage = "registry.k8s.io/pause:3.10.2"
	// installerRepository matches the schematic in tests/support/go/talos/factory.
	installerRepository = "factory.test/metal-installer/abababababababababababababababababababababababababababababababab"
	// versionLabel names the Talos version in an installer image.
	versionLabel = "alpha.talos.dev/version"
)

// defaultTags are the image tags that each Talos release requests unless its configuration has others.
var defaultTags = map[string]struct{ etcd, coreDNS, flannel string }{
	"v1.13.9": {"v3.6.12", "v1.14.6", "0.28.8"},
	"v1.14.1": {constants.DefaultEtcdVersion, constants.DefaultCoreDNSVersion, constants.FlannelVersion},
}

// mirror is the address of an in-memory registry from which the nodes pull every image.
type mirror string

func startMirror(address string) mirror {
	listener := get(net.Listen("tcp", address))
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	http.HandleFunc("/v2/", func(w http.ResponseWriter, r *http.Request) {
		// containerd resumes an interrupted pull with an open range, which this registry rejects.
		r.Header.Del("Range")
		images.ServeHTTP(w, r)
	})
	go func() { must(http.Serve(listener, nil)) }()
	return mirror(address)
}

// serveSecurely serves the same images over TLS on port 5443, with the certificate DIR/mirror.crt,
// and to the user "lab" with the password "right" on port 5444. Port 5445 reports a rate limit.
func (m mirror) serveSecurely(dir string) {
	host, _, _ := strings.Cut(string(m), ":")
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "mirror"}, IPAddresses: []net.IP{net.ParseIP(host)}}
	certificates := issue(nil, template, x509.ExtKeyUsageServerAuth)
	block := &pem.Block{Type: "CERTIFICATE", Bytes: certificates[0].Certificate[0]}
	must(os.WriteFile(filepath.Join(dir, "mirror.crt"), pem.EncodeToMemory(block), 0o600))
	go func() {
		must(http.Serve(get(tls.Listen("tcp", host+":5443", &tls.Config{Certificates: certificates})), nil))
	}()
	login := func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "lab" || password != "right" {
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			http.Error(w, "wrong password", http.StatusUnauthorized)
			return
		}
		http.DefaultServeMux.ServeHTTP(w, r)
	}
	go func() { must(http.ListenAndServe(host+":5444", http.HandlerFunc(login))) }()
	limit := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTooManyRequests) }
	go func() { must(http.ListenAndServe(host+":5445", http.HandlerFunc(limit))) }()
}

// reference replaces the registry in an image name with the mirror.
func (m mirror) reference(image string) name.Reference {
	_, repository, _ := strings.Cut(image, "/")
	return get(name.ParseReference(string(m)+"/"+repository, name.Insecure))
}

func (m mirror) push(reference string, image v1.Image) {
	must(remote.Write(m.reference(reference), image))
}

// pushLayer pushes an image with one layer, uncompressed to save CPU time on every node.
func (m mirror) pushLayer(reference string, content []byte, config v1.Config) {
	config.Env = []string{"PATH=/usr/local/bin:/usr/bin"}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image = get(mutate.ConfigFile(image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: config}))
	m.push(reference, get(mutate.AppendLayers(image, static.NewLayer(content, types.OCIUncompressedLayer))))
}

// pushProgram pushes an image that contains one static program.
func (m mirror) pushProgram(reference, program string) {
	target := "/usr/local/bin/" + filepath.Base(program)
	m.pushLayer(reference, archive(target, get(os.ReadFile(program))), v1.Config{Entrypoint: []string{target}})
}

func archive(file string, content []byte) []byte {
	var buffer bytes.Buffer
	out := tar.NewWriter(&buffer)
	must(out.WriteHeader(&tar.Header{Name: file[1:], Typeflag: tar.TypeReg, Mode: 0o755, Size: int64(len(content))}))
	get(out.Write(content))
	must(out.Close())
	return buffer.Bytes()
}

func layer(dir, name string) []byte {
	return get(os.ReadFile(filepath.Join(dir, "layers", name+".tar")))
}

// pushTalos pushes a release's etcd, and an installer that only names the release.
func (m mirror) pushTalos(dir string) {
	version := versionOf(dir)
	m.pushProgram(constants.EtcdImage+":"+defaultTags[version].etcd, filepath.Join(dir, "etcd"))
	m.pushLayer(installerRepository+":"+version, archive("/version", []byte(version)), v1.Config{Labels: map[string]string{versionLabel: version}})
}

// installerVersion returns the Talos version that an installer from pushTalos names.
func (m mirror) installerVersion(reference string) (string, error) {
	image, err := remote.Image(m.reference(reference))
	if err != nil {
		return "", err
	}
	file, err := image.ConfigFile()
	if err != nil {
		return "", err
	}
	return file.Config.Labels[versionLabel], nil
}

// pushKubernetes pushes the images in a directory from build-cluster.sh.
func (m mirror) pushKubernetes(dir string) {
	for _, image := range []string{
		constants.KubeletImage, constants.KubeProxyImage,
		constants.KubernetesAPIServerImage, constants.KubernetesControllerManagerImage, constants.KubernetesSchedulerImage,
	} {
		program := path.Base(image)
		m.pushLayer(image+":v"+versionOf(dir), layer(dir, program), v1.Config{Entrypoint: []string{"/usr/local/bin/" + program}})
	}
	m.pushLayer(pauseImage, layer(dir, "pause"), v1.Config{User: "65535:65535", Entrypoint: []string{"/pause", "-P"}})
}

// pushAddons pushes the images in a directory from build-addons.sh.
func (m mirror) pushAddons(dir string) {
	for _, tags := range defaultTags {
		m.pushLayer(constants.CoreDNSImage+":"+tags.coreDNS, layer(dir, "coredns"), v1.Config{Entrypoint: []string{"/coredns"}})
		m.pushLayer("ghcr.io/siderolabs/flannel:"+tags.flannel, layer(dir, "flannel"), v1.Config{})
	}
	for _, image := range strings.Fields(string(get(os.ReadFile(filepath.Join(dir, "images"))))) {
		program, _, _ := strings.Cut(path.Base(image), ":")
		m.pushLayer(image, layer(dir, program), v1.Config{})
	}
}

// pushArchive pushes the images of an OCI archive under their own names and digests.
func (m mirror) pushArchive(file string) {
	dir := get(os.MkdirTemp("", "image"))
	defer os.RemoveAll(dir) //nolint:errcheck
	if output, err := exec.Command("tar", "-xf", file, "-C", dir).CombinedOutput(); err != nil {
		log.Fatalf("failed to unpack %s: %v: %s", file, err, output)
	}
	index := get(layout.ImageIndexFromPath(dir))
	for _, manifest := range get(index.IndexManifest()).Manifests {
		m.push(manifest.Annotations["io.containerd.image.name"], get(index.Image(manifest.Digest)))
	}
}
