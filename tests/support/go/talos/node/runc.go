package main

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	staticRunc = "/usr/bin/runc.real"
	// Only nodes that run pods have this build, which links libseccomp.
	seccompRunc = "/usr/bin/runc.seccomp"
)

type object = map[string]any

// runc rewrites the OCI specification, then executes the real runc. Every error is fatal, so no
// container starts with write access to the host's settings.
func runc() {
	program := seccompRunc
	if _, err := os.Stat(program); err != nil {
		program = staticRunc
	}
	if i := slices.Index(os.Args, "--bundle"); i > 0 {
		edit(os.Args[i+1]+"/config.json", func(spec object) {
			dropProcessLimits(spec["process"].(object))
			linux := spec["linux"].(object)
			// If cgroup v1 owns the controllers, cgroup2 cannot enforce limits.
			if resources, ok := linux["resources"].(object); ok {
				linux["resources"] = object{"devices": resources["devices"]}
			}
			if program == staticRunc {
				delete(linux, "seccomp")
			}
			// An emulated machine has its own kernel.
			if _, err := os.Stat("/usr/etc/in-container"); !os.IsNotExist(err) {
				protectHost(spec)
			}
		})
	}
	if i := slices.Index(os.Args, "--process"); i > 0 {
		edit(os.Args[i+1], dropProcessLimits)
	}
	must(unix.Exec(program, os.Args, os.Environ()))
}

func edit(file string, change func(object)) {
	data, err := os.ReadFile(file)
	must(err)
	var spec object
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	must(decoder.Decode(&spec))
	change(spec)
	data, err = json.Marshal(spec)
	must(err)
	must(os.WriteFile(file, data, 0o644))
}

// dropProcessLimits removes the settings that need CAP_SYS_RESOURCE.
func dropProcessLimits(process object) {
	delete(process, "oomScoreAdj")
	delete(process, "rlimits")
}

// protectHost denies write access to the kernel settings that have no namespace.
func protectHost(spec object) {
	linux := spec["linux"].(object)
	kubelet := list(spec["process"].(object)["args"])[0] == "/usr/local/bin/kubelet"
	readOnly := []any{"/proc/sysrq-trigger", "/proc/sys/user", "/proc/sys/dev", "/proc/sys/debug", "/proc/sys/abi"}
	if kubelet {
		// The kubelet does not start without this device, and the real one is the host's.
		_ = os.Symlink("null", "/dev/kmsg")
	} else {
		readOnly = append(readOnly, "/proc/sys/kernel", "/proc/sys/vm", "/proc/sys/fs")
	}
	linux["readonlyPaths"] = append(list(linux["readonlyPaths"]), readOnly...)
	// Each kubelet start would double the node's securityfs mounts, until runc stalls.
	spec["mounts"] = slices.DeleteFunc(list(spec["mounts"]), func(mount any) bool { return mount.(object)["type"] == "securityfs" })
	for _, item := range list(spec["mounts"]) {
		switch mount := item.(object); {
		case mount["type"] == "sysfs":
			mount["options"] = append(list(mount["options"]), "ro")
		case mount["type"] == "proc" && kubelet:
			// The kubelet must write kernel.panic and others. The node's /proc has copies of them.
			mount["type"], mount["source"], mount["options"] = "bind", "/proc", []any{"rbind", "rprivate"}
		}
	}
}

func list(value any) []any {
	items, _ := value.([]any)
	return items
}
