package main

import (
	"archive/tar"
	"bytes"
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

// pauseImage is containerd's default sandbox image.
const pauseImage = "registry.k8s.io/pause:3.10.2"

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

func (m mirror) push(reference string, image v1.Image) {
	_, repository, _ := strings.Cut(reference, "/")
	must(remote.Write(get(name.ParseReference(string(m)+"/"+repository, name.Insecure)), image))
}

// pushLayer pushes an image with one layer, uncompressed to save CPU time on every node.
func (m mirror) pushLayer(reference string, layer []byte, config v1.Config) {
	config.Env = []string{"PATH=/usr/local/bin:/usr/bin"}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image = get(mutate.ConfigFile(image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: config}))
	m.push(reference, get(mutate.AppendLayers(image, static.NewLayer(layer, types.OCIUncompressedLayer))))
}

// pushProgram pushes an image that contains a static program from this executable's directory.
func (m mirror) pushProgram(reference, program string) {
	content := get(os.ReadFile(filepath.Join(filepath.Dir(get(os.Executable())), program)))
	var layer bytes.Buffer
	out := tar.NewWriter(&layer)
	must(out.WriteHeader(&tar.Header{Name: "usr/local/bin/" + program, Typeflag: tar.TypeReg, Mode: 0o755, Size: int64(len(content))}))
	get(out.Write(content))
	must(out.Close())
	m.pushLayer(reference, layer.Bytes(), v1.Config{Entrypoint: []string{"/usr/local/bin/" + program}})
}

// pushKubernetes pushes the images in a directory from build-cluster.sh and returns their version.
func (m mirror) pushKubernetes(dir string) string {
	version := strings.TrimSpace(string(get(os.ReadFile(filepath.Join(dir, "version")))))
	layer := func(program string) []byte { return get(os.ReadFile(filepath.Join(dir, "layers", program+".tar"))) }
	for _, image := range []string{
		constants.KubeletImage, constants.KubeProxyImage,
		constants.KubernetesAPIServerImage, constants.KubernetesControllerManagerImage, constants.KubernetesSchedulerImage,
	} {
		program := path.Base(image)
		m.pushLayer(image+":v"+version, layer(program), v1.Config{Entrypoint: []string{"/usr/local/bin/" + program}})
	}
	m.pushLayer(pauseImage, layer("pause"), v1.Config{User: "65535:65535", Entrypoint: []string{"/pause", "-P"}})
	return version
}

// pushArchive pushes the images of an OCI archive under their own names and digests.
func (m mirror) pushArchive(archive string) {
	dir := get(os.MkdirTemp("", "image"))
	defer os.RemoveAll(dir) //nolint:errcheck
	if output, err := exec.Command("tar", "-xf", archive, "-C", dir).CombinedOutput(); err != nil {
		log.Fatalf("failed to unpack %s: %v: %s", archive, err, output)
	}
	index := get(layout.ImageIndexFromPath(dir))
	for _, manifest := range get(index.IndexManifest()).Manifests {
		m.push(manifest.Annotations["io.containerd.image.name"], get(index.Image(manifest.Digest)))
	}
}
