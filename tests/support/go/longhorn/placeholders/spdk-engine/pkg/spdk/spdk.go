// Package spdk declares the names that Longhorn needs to compile.
package spdk

type Server struct{}

// The manager also reports this state for the disks of the V1 engine.
const DiskStateReady = "ready"
