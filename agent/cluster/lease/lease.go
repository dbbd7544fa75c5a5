// Package lease ensures that certain Pods never run on two nodes at once. [Table] is the leader's
// side of a lease and [Holder] is the node's side. Both are pure state machines, driven by the
// events and times passed to them. Callers send the requests and enforce expiry.
//
// The algorithm is from Gray and Cheriton (Leases, SOSP 1989). The node measures a lease from when
// it sent its request. The leader measures from when it replied, which is later, and also waits
// longer than the node holds the lease.
//
// A leader grants only requests that arrived before a quorum confirmed its leadership. The next
// leader's term therefore starts after every request that the old leader could still grant. The new
// leader treats every Pod as if its lease had been granted at the start of the term.
package lease

import "time"

// Lease timing. A lease expires after [Kill] on the node's clock and is reassigned after [Wait] on
// the leader's. If each clock drifts by less than 4%, at least 0.1s remains to kill the Pod.
const (
	Renew  = time.Second      // interval between renewals
	Freeze = 8 * time.Second  // from the request until processes are frozen
	Kill   = 10 * time.Second // from the request until processes are killed
	Wait   = 11 * time.Second // from the grant until a replacement may start
	// Margin is the time that must remain before Freeze for a container to be started, so that a
	// slow start does not outlast the lease.
	Margin = 3 * time.Second
)

// A Table is the leader's record of Pod leases during one term.
type Table struct {
	start   time.Time
	granted map[string]time.Time // by Pod UID
	revoked map[string]bool      // Pods whose lease is never granted again
}

// NewTable returns the table for a term that starts at now. Call it after the Raft barrier. Leases
// from earlier leaders are treated as granted at now.
func NewTable(now time.Time) *Table {
	return &Table{start: now, granted: map[string]time.Time{}, revoked: map[string]bool{}}
}

// An Event is an input to a Table.
type Event interface{ event() }

// Request is a lease request from the node to which the Raft log binds the Pod. A quorum must have
// confirmed the leader after the request arrived.
type Request struct{ Pod string }

// Take asks whether a replacement for the Pod may start. Once a Take succeeds, the Pod's lease is
// never granted again.
type Take struct{ Pod string }

// Deleted reports that the Pod was deleted from the store.
type Deleted struct{ Pod string }

func (Request) event() {}
func (Take) event()    {}
func (Deleted) event() {}

// A Result is the outcome of an Event.
type Result struct {
	OK bool      // the Request was granted, or the Take succeeded
	At time.Time // earliest time to retry a Take that was denied
}

// Step applies an event. now must never decrease.
func (t *Table) Step(now time.Time, ev Event) Result {
	switch ev := ev.(type) {
	case Request:
		if t.revoked[ev.Pod] {
			return Result{}
		}
		t.granted[ev.Pod] = now
		return Result{OK: true}
	case Take:
		if t.revoked[ev.Pod] {
			return Result{OK: true}
		}
		since := t.start
		if at, ok := t.granted[ev.Pod]; ok {
			since = at
		}
		if at := since.Add(Wait); now.Before(at) {
			return Result{At: at}
		}
		t.revoked[ev.Pod] = true
		return Result{OK: true}
	case Deleted:
		delete(t.granted, ev.Pod)
		delete(t.revoked, ev.Pod)
	}
	return Result{}
}

// Pods returns the Pods in the table.
func (t *Table) Pods() []string {
	var out []string
	for pod := range t.granted {
		out = append(out, pod)
	}
	for pod := range t.revoked {
		if _, listed := t.granted[pod]; !listed {
			out = append(out, pod)
		}
	}
	return out
}

// Until returns when a replacement for the Pod may start if its lease is not renewed.
func (t *Table) Until(pod string) time.Time {
	if at, ok := t.granted[pod]; ok {
		return at.Add(Wait)
	}
	return t.start.Add(Wait)
}
