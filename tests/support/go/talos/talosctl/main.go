// Command talosctl has the talosctl commands that manage a running cluster. The upstream main
// package also links the cluster provisioners, which the lab does not need.
package main

import (
	"os"

	"github.com/siderolabs/talos/cmd/talosctl/cmd/talos"
	"github.com/spf13/cobra"
)

func main() {
	root := &cobra.Command{Use: "talosctl", SilenceUsage: true}
	root.AddCommand(talos.Commands...)
	if root.Execute() != nil {
		os.Exit(1)
	}
}
