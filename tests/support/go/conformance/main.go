// Command talos-conformance holds the simulated Talos machines, and the messages that Ichor wrote
// down by hand, against Talos' own client library.
//
//	talos-conformance compatibility
//	    prints the versions that each Talos release accepts
//	talos-conformance config merge FILE --talosconfig FILE
//	    merges one talosconfig into another, as talosctl does, and prints the renamed contexts
//	talos-conformance descriptors
//	    prints the fields of Talos' messages and the methods of its services
//	talos-conformance drive -talosconfig FILE -node ADDRESS
//	    reads everything that Ichor reads from a control plane, then has it hand over its etcd
//	    leadership, leave etcd and reset itself, and prints what came back
//	talos-conformance quiet -talosconfig FILE -for DURATION
//	    is a node that takes this long to leave etcd: writes a talosconfig for it, prints its address
//	talos-conformance configurations
//	    prints what control planes and workers of several versions begin with
//	talos-conformance effective
//	    reads configurations, and prints the values that Talos' controllers get from each
//	talos-conformance merge
//	    reads configurations, patches and what Ichor made of them, and prints what is wrong with each
//	talos-conformance patch
//	    reads configurations and patches, and prints each after the patches that Talos accepts
//	talos-conformance validate
//	    reads configurations, and prints the documents that Talos rejects beside v1alpha1 fields
//
// All but quiet print one JSON document.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"time"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("usage: talos-conformance compatibility | config merge | descriptors | drive -talosconfig FILE -node ADDRESS | quiet -talosconfig FILE -for DURATION | configurations | effective | validate | merge | patch")
	}

	switch args[0] {
	case "compatibility":
		table, err := compatibilityTable()
		if err != nil {
			return err
		}

		return print(table)
	case "config":
		return mergeTalosconfig(args[1:])
	case "descriptors":
		return print(descriptors())
	case "drive":
		flags := flag.NewFlagSet("drive", flag.ContinueOnError)
		talosconfig := flags.String("talosconfig", "", "the talosconfig to use")
		node := flags.String("node", "", "the control plane to drive")

		if err := flags.Parse(args[1:]); err != nil {
			return err
		}

		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
		defer cancel()

		report, err := drive(ctx, *talosconfig, *node)
		if err != nil {
			return err
		}

		return print(report)
	case "quiet":
		flags := flag.NewFlagSet("quiet", flag.ContinueOnError)
		talosconfig := flags.String("talosconfig", "", "where to write the talosconfig")
		wait := flags.Duration("for", time.Minute, "how long it is quiet")

		if err := flags.Parse(args[1:]); err != nil {
			return err
		}

		return quiet(*talosconfig, *wait)
	case "configurations":
		all, err := configurations()
		if err != nil {
			return err
		}

		return print(all)
	case "effective":
		return effective()
	case "validate":
		return validate()
	case "merge":
		wrong, err := merge(os.Stdin)
		if err != nil {
			return err
		}

		return print(wrong)
	case "patch":
		results, err := patch(os.Stdin)
		if err != nil {
			return err
		}

		return print(results)
	default:
		return fmt.Errorf("no such command: %s", args[0])
	}
}

func print(document any) error {
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetIndent("", "  ")

	return encoder.Encode(document)
}
