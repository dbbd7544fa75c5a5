// Package minheap postpones a program's first garbage collection until its heap has 32 MiB. Most
// commands exit before that. They would otherwise spend a fifth of their time in collections, the
// first of them while their libraries are initialized. A main package imports it for this effect.
package minheap

import (
	"runtime"
	"runtime/debug"
)

// firstPercent scales the runtime's first heap goal of 4 MiB.
const firstPercent = 800

func init() {
	usual := debug.SetGCPercent(firstPercent)

	// The cleanup runs after the first collection. The runtime batches smaller objects.
	runtime.AddCleanup(new([64]byte), restore, usual)
}

// restore sets the usual percentage, unless the program has set another one meanwhile.
func restore(usual int) {
	if current := debug.SetGCPercent(usual); current != firstPercent {
		debug.SetGCPercent(current)
	}
}
