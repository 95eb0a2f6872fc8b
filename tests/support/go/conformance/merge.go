package main

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/config/configpatcher"
	"github.com/siderolabs/talos/pkg/machinery/config/encoder"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/constants"
)

// configurations answers what a control plane and a worker of each version begin with.
func configurations() (map[string][]string, error) {
	all := map[string][]string{}

	for _, version := range []string{"v1.12", "v1.13", "v1.14"} {
		contract, err := config.ParseContractFromVersion(version)
		if err != nil {
			return nil, err
		}

		input, err := generate.NewInput("demo", "https://192.0.2.1:6443", constants.DefaultKubernetesVersion,
			generate.WithVersionContract(contract), generate.WithInstallDisk("/dev/sda"))
		if err != nil {
			return nil, err
		}

		for _, kind := range []machine.Type{machine.TypeControlPlane, machine.TypeWorker} {
			provider, err := input.Config(kind)
			if err != nil {
				return nil, err
			}

			text, err := provider.EncodeBytes(encoder.WithComments(encoder.CommentsDisabled))
			if err != nil {
				return nil, err
			}

			all[kind.String()] = append(all[kind.String()], string(text))
		}
	}

	return all, nil
}

// stack is a configuration, patches for it, and what Ichor made of both.
type stack struct {
	Config  string   `json:"config"`
	Patches []string `json:"patches"`
	Ours    string   `json:"ours"`
}

// merge reads stacks and answers for each what is wrong with it, or nothing.
func merge(in io.Reader) ([]string, error) {
	var stacks []stack

	if err := json.NewDecoder(in).Decode(&stacks); err != nil {
		return nil, err
	}

	wrong := make([]string, len(stacks))

	for i, stack := range stacks {
		if err := stack.check(); err != nil {
			wrong[i] = err.Error()
		}
	}

	return wrong, nil
}

var emptySection = regexp.MustCompile(`(?m)^    (features|kernel|kubelet|network|apiServer|controllerManager|scheduler): \{\}\n`)

var kindLine = regexp.MustCompile(`(?m)^kind: .*$`)

// Talos writes an empty etcd section with a null authority.
var emptyEtcd = regexp.MustCompile(`\n    etcd:\n        ca: null(\n {0,4}\S|\n$)`)

// withoutEmptySections removes the sections that Ichor drops together with their last field.
func withoutEmptySections(text string) string {
	return emptySection.ReplaceAllString(emptyEtcd.ReplaceAllString(text, "$1"), "")
}

func (stack stack) check() error {
	patches, err := configpatcher.LoadPatches(stack.Patches)
	if err != nil {
		return err
	}

	patched, err := configpatcher.Apply(configpatcher.WithBytes([]byte(stack.Config)), patches)
	if err != nil {
		return fmt.Errorf("Talos cannot merge: %w", err)
	}

	theirs, err := patched.Config()
	if err != nil {
		return err
	}

	ours, err := configloader.NewFromBytes([]byte(stack.Ours))
	if err != nil {
		return err
	}

	var texts [2]string

	for i, provider := range []config.Provider{theirs, ours} {
		text, err := provider.EncodeBytes(encoder.WithComments(encoder.CommentsDisabled))
		if err != nil {
			return err
		}

		// Only the order within a kind can matter.
		documents := strings.Split(withoutEmptySections(string(text)), "---\n")
		slices.SortStableFunc(documents, func(a, b string) int {
			return strings.Compare(kindLine.FindString(a), kindLine.FindString(b))
		})
		texts[i] = strings.Join(documents, "---\n")
	}

	if texts[0] != texts[1] {
		want, got := strings.Split(texts[0], "\n"), strings.Split(texts[1], "\n")

		for min(len(want), len(got)) > 3 && slices.Equal(want[:4], got[:4]) {
			want, got = want[1:], got[1:]
		}

		return fmt.Errorf("Talos has %q, Ichor has %q", want[:min(8, len(want))], got[:min(8, len(got))])
	}

	return nil
}
