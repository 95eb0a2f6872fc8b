// first: PID 1 of the initramfs. It loads the kernel's modules and becomes Talos' own init.
package main

import (
	"log"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

func main() {
	list, _ := os.ReadFile("/modules.list")
	for _, file := range strings.Fields(string(list)) {
		if module, err := os.Open(file); err == nil {
			if err = unix.FinitModule(int(module.Fd()), "", 0); err != nil {
				log.Print(file, ": ", err)
			}
			_ = module.Close()
		}
	}
	log.Fatal(unix.Exec("/talos-init", []string{"/talos-init"}, nil))
}
