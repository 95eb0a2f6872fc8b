package main

import (
	"encoding/json"
	"os"
	"strings"

	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/config/container"
)

type hardwareMode struct{}

func (hardwareMode) String() string        { return "metal" }
func (hardwareMode) RequiresInstall() bool { return false }
func (hardwareMode) InContainer() bool     { return false }

// verdict is the result of Talos' validation of one configuration.
type verdict struct {
	// Unreadable is the error with which Talos fails to load the configuration.
	Unreadable string `json:"unreadable"`
	// Rejected lists the kinds that the validation rejects because of a v1alpha1 field.
	Rejected []string `json:"rejected"`
}

// validate reads a list of configurations, and prints a verdict for each.
func validate() error {
	var texts []string

	if err := json.NewDecoder(os.Stdin).Decode(&texts); err != nil {
		return err
	}

	verdicts := make([]verdict, len(texts))

	for i, text := range texts {
		verdicts[i].Rejected = []string{}

		provider, err := configloader.NewFromBytes([]byte(text))
		if err != nil {
			verdicts[i].Unreadable = err.Error()

			continue
		}

		if provider.RawV1Alpha1() == nil {
			continue
		}

		_, all := provider.ValidateAsClient(hardwareMode{})

		for _, document := range provider.Documents() {
			validator, ok := document.(container.V1Alpha1ConflictValidator)
			if !ok || all == nil {
				continue
			}

			if own := validator.V1Alpha1ConflictValidate(provider.RawV1Alpha1()); own != nil && strings.Contains(all.Error(), own.Error()) {
				verdicts[i].Rejected = append(verdicts[i].Rejected, document.Kind())
			}
		}
	}

	return print(verdicts)
}
