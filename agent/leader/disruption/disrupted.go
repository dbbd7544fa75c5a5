package disruption

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// disruptedTimeout is how long a Pod in status.disruptedPods is expected to be deleted.
const disruptedTimeout = 2 * time.Minute

// stillDisrupted returns the entries of a budget's status.disruptedPods whose Pods have yet to be
// deleted, and the time until the first of them expires. Only clients add entries: the leader
// deletes a Pod before it allows the next eviction. The caller must hold the cache's lock.
func (d *Controller) stillDisrupted(b *budget) (pods map[string]metav1.Time, expiry time.Duration) {
	for name, since := range b.disrupted {
		p := d.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: b.key.Namespace, Name: name}]
		left := disruptedTimeout - d.Now().Sub(since.Time)
		if p == nil || p.Deleting || !b.matches(p) || left <= 0 {
			continue
		}
		if pods == nil {
			pods = map[string]metav1.Time{}
			expiry = left
		}
		pods[name] = since
		expiry = min(expiry, left)
	}
	return pods, expiry
}
