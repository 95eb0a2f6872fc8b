package main

import (
	"errors"
	"flag"

	"github.com/siderolabs/talos/pkg/machinery/client/config"
)

// mergeTalosconfig is "talosctl config merge FILE --talosconfig FILE", with the same library calls.
func mergeTalosconfig(args []string) error {
	if len(args) < 2 || args[0] != "merge" {
		return errors.New("usage: talos-conformance config merge FILE --talosconfig FILE")
	}

	flags := flag.NewFlagSet("config", flag.ContinueOnError)
	path := flags.String("talosconfig", "", "the talosconfig to change")

	if err := flags.Parse(args[2:]); err != nil {
		return err
	}

	current, err := config.Open(*path)
	if err != nil {
		return err
	}

	added, err := config.Open(args[1])
	if err != nil {
		return err
	}

	renamed := current.Merge(added)

	if err := current.Save(*path); err != nil {
		return err
	}

	return print(renamed)
}
