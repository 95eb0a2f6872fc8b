// Package types declares the names that Longhorn needs to compile.
package types

type Mode string
