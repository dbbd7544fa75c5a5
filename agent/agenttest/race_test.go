//go:build race

package agenttest

import "runtime"

// The timers of a synctest bubble share one context of the race detector, which crashes if two
// threads fire timers at once (https://go.dev/issue/78156). The detector orders accesses by their
// synchronization, so it also finds races on one processor.
func init() { runtime.GOMAXPROCS(1) }
