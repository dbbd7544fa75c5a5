package dockerengine

import (
	"slices"
	"strings"
	"time"
)

// WritesData reports whether a container can write to storage that outlives it.
func WritesData(c Container) bool {
	return slices.ContainsFunc(c.Mounts, func(m Mount) bool {
		return m.RW && m.Type != "tmpfs" && !strings.HasSuffix(m.Source, ".sock")
	})
}

// StartedAt returns the last start of a container, or zero if it has never run.
func StartedAt(c Container) time.Time {
	at, _ := time.Parse(time.RFC3339Nano, c.State.StartedAt) // zero after an error
	return at
}
