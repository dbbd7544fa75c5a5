// Package model describes the volumes, consistency groups and nodes that a pass of the volume
// controller plans with. It reads volumes from the store, and makes no decisions.
package model

import "time"

// TransferFailureTimeout is how long transfers may keep failing before a move or a conversion is
// aborted.
const TransferFailureTimeout = 30 * time.Second

// CompareBool is like cmp.Compare, with false less than true.
func CompareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// FormatTime formats a time for a message.
func FormatTime(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
