// Package notify provides a coalescing wake-up signal for goroutines that re-read their state when
// woken.
package notify

// A Signal wakes one receiver. The zero value is not usable; call New.
type Signal chan struct{}

// New returns a Signal that has not been notified.
func New() Signal { return make(Signal, 1) }

// Notify wakes the current or next receiver. It never blocks: pending notifications are coalesced.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// C returns the Signal as a receive-only channel.
func (s Signal) C() <-chan struct{} { return s }
