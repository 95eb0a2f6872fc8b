package main

import (
	"fmt"
	"strings"

	machineapi "github.com/siderolabs/talos/pkg/machinery/api/machine"
	"github.com/siderolabs/talos/pkg/machinery/compatibility"
	"github.com/siderolabs/talos/pkg/machinery/constants"
	"github.com/siderolabs/talos/pkg/machinery/gendata"
)

// The library knows only its own default etcd. When you raise its minor version, add the previous one.
var earlierEtcd = map[int]string{12: "3.6", 13: "3.6"}

// compatibilityTable asks Talos' library which versions each release from 1.12 on accepts.
func compatibilityTable() ([]map[string]any, error) {
	newest, err := majorMinor(gendata.VersionTag)
	if err != nil {
		return nil, err
	}

	var rows []map[string]any

	for minor := 12; minor <= newest[1]; minor++ {
		etcd := earlierEtcd[minor]
		if minor == newest[1] {
			etcd = constants.DefaultEtcdVersion
		}

		row, err := compatibilityRow(minor, etcd)
		if err != nil {
			return nil, fmt.Errorf("version 1.%d: %w", minor, err)
		}

		rows = append(rows, row)
	}

	return rows, nil
}

func compatibilityRow(minor int, etcd string) (map[string]any, error) {
	target, err := compatibility.ParseTalosVersion(&machineapi.VersionInfo{Tag: fmt.Sprintf("v1.%d.0", minor)})
	if err != nil {
		return nil, err
	}

	row := map[string]any{"talos": [2]int{1, minor}}

	if row["etcd"], err = majorMinor(etcd); err != nil {
		return nil, fmt.Errorf("no entry in earlierEtcd: %w", err)
	}

	row["installsOver"], err = acceptedMinors(func(version string) bool {
		host, err := compatibility.ParseTalosVersion(&machineapi.VersionInfo{Tag: version})

		return err == nil && target.UpgradeableFrom(host) == nil
	})
	if err != nil {
		return nil, err
	}

	row["kubernetes"], err = acceptedMinors(func(version string) bool {
		kubernetes, err := compatibility.ParseKubernetesVersion(version)

		return err == nil && kubernetes.SupportedWith(target) == nil
	})

	return row, err
}

// acceptedMinors returns the first and the last accepted minor version. It fails if the answer
// depends on the patch version, which the table cannot express.
func acceptedMinors(accepts func(string) bool) ([2][2]int, error) {
	var bounds [2][2]int

	for minor := range 100 {
		accepted := accepts(fmt.Sprintf("v1.%d.0", minor))

		for patch := range 50 {
			if version := fmt.Sprintf("v1.%d.%d", minor, patch); accepts(version) != accepted {
				return bounds, fmt.Errorf("%s differs from its minor version", version)
			}
		}

		if accepted {
			bounds[1] = [2]int{1, minor}
			if bounds[0][0] == 0 {
				bounds[0] = bounds[1]
			}
		}
	}

	return bounds, nil
}

func majorMinor(version string) (numbers [2]int, err error) {
	_, err = fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d", &numbers[0], &numbers[1])

	return numbers, err
}
