package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// flannel delegates to the bridge plugin, with the subnet that Flannel's daemon has leased. As with
// Flannel's own plugin, no pod gets a network until the daemon has run in this boot.
func flannel() {
	var config object
	must(json.NewDecoder(os.Stdin).Decode(&config))
	lease := map[string]string{}
	text, err := os.ReadFile("/run/flannel/subnet.env")
	if err != nil && os.Getenv("CNI_COMMAND") == "DEL" {
		return // The pod's network ended with the previous boot.
	}
	must(err)
	for _, line := range strings.Fields(string(text)) {
		key, value, _ := strings.Cut(line, "=")
		lease[key] = value
	}
	_, subnet, err := net.ParseCIDR(lease["FLANNEL_SUBNET"])
	must(err)
	delegate, _ := config["delegate"].(object)
	maps.Copy(config, delegate)
	config["type"] = "bridge"
	config["mtu"], err = strconv.Atoi(lease["FLANNEL_MTU"])
	must(err)
	config["ipam"] = object{"type": "host-local", "subnet": subnet.String(), "dataDir": "/run/cni-addresses"}
	input, err := json.Marshal(config)
	must(err)

	bridge := exec.Command("/opt/cni/bin/bridge")
	bridge.Stdin, bridge.Stdout, bridge.Stderr = bytes.NewReader(input), os.Stdout, os.Stderr
	var exit *exec.ExitError
	if err = bridge.Run(); errors.As(err, &exit) {
		os.Exit(exit.ExitCode())
	}
	must(err)
}
