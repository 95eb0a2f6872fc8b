package main

import (
	"encoding/json"
	"io"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configloader"
	"github.com/siderolabs/talos/pkg/machinery/config/configpatcher"
	"github.com/siderolabs/talos/pkg/machinery/config/encoder"
)

// patched is a configuration after the patches that Talos accepts.
type patched struct {
	Config  string `json:"config"`
	Applied int    `json:"applied"`
	// Invalid is why Talos rejects the configuration, if it does.
	Invalid string `json:"invalid"`
}

// patch reads stacks, and applies each patch whose result passes Talos' validation.
func patch(in io.Reader) ([]patched, error) {
	var stacks []stack

	if err := json.NewDecoder(in).Decode(&stacks); err != nil {
		return nil, err
	}

	results := make([]patched, len(stacks))

	for i, stack := range stacks {
		result := &results[i]
		result.Config = stack.Config

		for _, text := range stack.Patches {
			if next, err := applyValid(result.Config, text); err == nil {
				result.Config = next
				result.Applied++
			}
		}

		if _, err := loadValid([]byte(result.Config)); err != nil {
			result.Invalid = err.Error()
		}
	}

	return results, nil
}

func applyValid(current, text string) (string, error) {
	patches, err := configpatcher.LoadPatches([]string{text})
	if err != nil {
		return "", err
	}

	output, err := configpatcher.Apply(configpatcher.WithBytes([]byte(current)), patches)
	if err != nil {
		return "", err
	}

	merged, err := output.Bytes()
	if err != nil {
		return "", err
	}

	provider, err := loadValid(merged)
	if err != nil {
		return "", err
	}

	encoded, err := provider.EncodeBytes(encoder.WithComments(encoder.CommentsDisabled))

	return string(encoded), err
}

func loadValid(text []byte) (config.Provider, error) {
	provider, err := configloader.NewFromBytes(text)
	if err != nil {
		return nil, err
	}

	_, err = provider.ValidateAsClient(hardwareMode{})

	return provider, err
}
