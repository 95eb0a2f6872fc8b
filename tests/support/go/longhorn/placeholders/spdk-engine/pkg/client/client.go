// Package client declares the names that Longhorn needs to compile.
package client

import "io"

type SPDKClient struct{ io.Closer }

// The instance manager creates this client even if it only runs the V1 engine.
func NewSPDKClient(string) (*SPDKClient, error) { return &SPDKClient{io.NopCloser(nil)}, nil }
