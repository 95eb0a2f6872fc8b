// Package util declares the names that Longhorn needs to compile.
package util

import "time"

func StopSPDKTgtDaemon(time.Duration) error { panic("no V2 engine") }
