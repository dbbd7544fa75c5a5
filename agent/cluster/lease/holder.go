package lease

import (
	"slices"
	"time"
)

// A Holder is a node's record of its Pod leases. Times are relative to boot, on a clock that keeps
// running while the host is suspended.
type Holder struct {
	sent map[string]time.Duration // send time of the latest granted request, by Pod UID
}

// NewHolder returns a Holder with no leases.
func NewHolder() *Holder { return &Holder{sent: map[string]time.Duration{}} }

// A Limit holds the deadlines at which a Pod is frozen and killed.
type Limit struct {
	Pod          string
	Freeze, Kill time.Duration // since boot
}

// Granted records the response to a request made at time sent, and returns the new limits. It
// ignores responses that are out of order or arrive after the lease would have expired.
func (h *Holder) Granted(now, sent time.Duration, pods []string) []Limit {
	var out []Limit
	for _, pod := range pods {
		if prev, ok := h.sent[pod]; ok && prev >= sent || now >= sent+Kill {
			continue
		}
		h.sent[pod] = sent
		out = append(out, Limit{pod, sent + Freeze, sent + Kill})
	}
	return out
}

// MayStart reports whether a container of the Pod may be started.
func (h *Holder) MayStart(now time.Duration, pod string) bool {
	sent, ok := h.sent[pod]
	return ok && now < sent+Freeze-Margin
}

// Expired returns the Pods whose leases have expired, and the next expiry time, or 0 if there is
// none.
func (h *Holder) Expired(now time.Duration) (pods []string, next time.Duration) {
	for pod, sent := range h.sent {
		switch end := sent + Kill; {
		case end <= now:
			pods = append(pods, pod)
		case next == 0 || end < next:
			next = end
		}
	}
	slices.Sort(pods)
	return pods, next
}

// Keep forgets all Pods except the given ones.
func (h *Holder) Keep(pods []string) {
	for pod := range h.sent {
		if !slices.Contains(pods, pod) {
			delete(h.sent, pod)
		}
	}
}

// Drop forgets a lease that could not be maintained.
func (h *Holder) Drop(pod string) { delete(h.sent, pod) }
