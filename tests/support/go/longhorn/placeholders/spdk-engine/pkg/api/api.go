// Package api declares the names that Longhorn needs to compile.
package api

type (
	BackingImage   struct{}
	Engine         struct{}
	EngineFrontend struct{}
	Replica        struct{}
)
