// The programs of a node that Talos' image does not have, in one that acts by its name:
//
//	node NAME DIR CGROUP TREE...  runs one Talos node in the foreground, in the network namespace NAME.
//	                              The TREEs are merged into its root. DIR holds what survives a reboot.
//	runc                          removes what a container may not request here, then executes runc
//	kubelet                       runs no pods, and reports that it is healthy
//	flannel                       replaces Flannel's CNI plugin
//	probe                         serves HTTP in a pod, and tests cluster DNS and a Service on request
package main

import (
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	runtime.LockOSThread()
	switch filepath.Base(os.Args[0]) {
	case "runc":
		runc()
	case "kubelet":
		kubelet()
	case "flannel":
		flannel()
	case "probe":
		probe()
	case "inside":
		inside(os.Args[1], os.Args[2], os.Args[3:])
	default:
		outside(os.Args[1], os.Args[2], os.Args[3], os.Args[4:])
	}
}

func outside(name, dir, own string, trees []string) {
	// The node's cgroup namespace begins where this process is when it forks. What is there is of a life before.
	for range 20 {
		_ = filepath.WalkDir(own, func(path string, d fs.DirEntry, _ error) error {
			if d != nil && d.IsDir() {
				defer os.Remove(path) //nolint:errcheck
			}
			return nil
		})
	}
	must(os.MkdirAll(own, 0o755))
	must(os.WriteFile(own+"/cgroup.procs", []byte("0"), 0))

	ns, err := os.Open("/run/netns/" + name)
	must(err)
	must(unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET))
	node := exec.Command("/proc/self/exe")
	node.Args = append([]string{"inside", dir, name}, trees...)
	node.Stdout, node.Stderr = os.Stdout, os.Stderr
	node.SysProcAttr = &syscall.SysProcAttr{
		// The end of PID 1 is the end of all that runs there.
		Pdeathsig:  syscall.SIGKILL,
		Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC | unix.CLONE_NEWCGROUP,
	}
	must(node.Start())
	// A cgroup with children that have controllers may hold no process itself.
	must(os.WriteFile(filepath.Dir(own)+"/cgroup.procs", []byte("0"), 0))
	log.Printf("%s ended: %v", name, node.Wait())
}

// inside is PID 1 of the node, until it becomes machined.
func inside(dir, name string, trees []string) {
	root := dir + "/root"
	must(unix.Sethostname([]byte(name)))
	must(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	mount := func(kind, at, options string, flags uintptr) {
		must(os.MkdirAll(root+at, 0o755))
		if err := unix.Mount(kind, root+at, kind, flags, options); err != nil {
			log.Fatalf("%s on %s: %v", kind, at, err)
		}
	}
	bind := func(from, at string) {
		if err := unix.Mount(from, root+at, "", unix.MS_BIND, ""); err != nil {
			log.Fatalf("%s on %s: %v", from, at, err)
		}
	}

	// When machined exits, it unmounts everything whose source is in /dev. Linux handles that call
	// on a process's own root by remounting the file system read-only, so it must not be the host's.
	mount("tmpfs", "", "mode=755", 0)
	for _, tree := range trees {
		if output, err := exec.Command("cp", "-a", "--remove-destination", tree+"/.", root).CombinedOutput(); err != nil {
			log.Fatalf("failed to copy %s: %v: %s", tree, err, output)
		}
	}
	for file, content := range map[string]string{"hostname": name, "resolv.conf": "nameserver 10.77.0.1", "hosts": "127.0.0.1 localhost"} {
		must(os.WriteFile(root+"/etc/"+file, []byte(content+"\n"), 0o644))
	}
	mount("proc", "/proc", "", 0)

	// Talos sets sysctls of the whole machine: it gets copies of them.
	for _, area := range []string{"kernel", "vm", "fs"} {
		mount("tmpfs", "/proc/sys/"+area, "mode=755", 0)
		_ = filepath.WalkDir("/proc/sys/"+area, func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return nil
			}
			if d.IsDir() {
				return os.MkdirAll(root+path, 0o755)
			}
			if info, err := d.Info(); err == nil && info.Mode()&0o400 != 0 {
				value, _ := os.ReadFile(path)
				return os.WriteFile(root+path, value, 0o644)
			}
			return nil
		})
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/uuid")
	must(err)
	must(os.WriteFile(root+"/proc/sys/kernel/random/boot_id", boot, 0o444))

	mount("sysfs", "/sys", "", unix.MS_RDONLY)
	must(unix.Mount("cgroup2", root+"/sys/fs/cgroup", "cgroup2", 0, ""))
	must(unix.Mount("bpf", root+"/sys/fs/bpf", "bpf", 0, ""))

	// Devices: none of the host's disks.
	mount("tmpfs", "/dev", "mode=755", 0)
	for node, number := range map[string][2]uint32{"null": {1, 3}, "zero": {1, 5}, "full": {1, 7}, "random": {1, 8}, "urandom": {1, 9}, "tty": {5, 0}} {
		must(unix.Mknod(root+"/dev/"+node, unix.S_IFCHR|0o666, int(unix.Mkdev(number[0], number[1]))))
		must(os.Chmod(root+"/dev/"+node, 0o666))
	}
	mount("devpts", "/dev/pts", "newinstance,ptmxmode=0666,mode=620", 0)
	mount("tmpfs", "/dev/shm", "", 0)
	mount("mqueue", "/dev/mqueue", "", 0)
	for link, to := range map[string]string{"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "/proc/self/fd/0", "stdout": "/proc/self/fd/1", "stderr": "/proc/self/fd/2"} {
		must(os.Symlink(to, root+"/dev/"+link))
	}

	for _, at := range []string{"/run", "/system", "/tmp"} {
		mount("tmpfs", at, "mode=755", 0)
	}
	must(os.Mkdir(root+"/system/state", 0o755))
	// /etc/cni survives a reboot of Talos 1.13. Talos 1.14 mounts a tmpfs over it.
	for from, at := range map[string]string{"state": "/system/state", "var": "/var", "opt": "/opt", "cni": "/etc/cni"} {
		must(os.MkdirAll(dir+"/"+from, 0o755))
		bind(dir+"/"+from, at)
	}
	for _, file := range []string{"hostname", "resolv.conf", "hosts"} { // Talos mounts over them, as over Docker's
		bind(root+"/etc/"+file, "/etc/"+file)
	}

	// Without CAP_SYS_RESOURCE nobody may lower oom_score_adj, and machined fails where it cannot,
	// unless it takes itself to be in a user namespace.
	if os.WriteFile("/proc/self/oom_score_adj", []byte("-1"), 0) != nil {
		must(os.WriteFile(root+"/run/uid_map", []byte("0 0 1000\n"), 0o444))
		bind(root+"/run/uid_map", "/proc/1/uid_map")
	}

	must(os.Chdir(root))
	must(unix.PivotRoot(".", "mnt"))
	must(os.Chdir("/"))
	must(unix.Unmount("/mnt", unix.MNT_DETACH))
	env := []string{"PLATFORM=container", "TALOSSKU=2CPU-2048RAM", "PATH=/usr/local/bin:/usr/bin:/bin", "HOME=/"}
	must(fmt.Errorf("failed to become machined: %w", unix.Exec("/sbin/init", []string{"/sbin/init"}, env)))
}
