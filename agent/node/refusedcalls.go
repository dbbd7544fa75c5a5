package node

import (
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/project/discovery"
)

const (
	maxRefusedCalls  = 3
	maxRefusedLength = 100 // characters of one call
	// refusalMemory exceeds a day, so that the condition lasts between the runs of a nightly job.
	refusalMemory = 48 * time.Hour
	// refusalPrecision limits the status updates that a program can cause.
	refusalPrecision = time.Hour
)

// refusedCalls holds the first distinct calls that a Pod's discovery socket has refused, and the first change.
type refusedCalls struct {
	mu    sync.Mutex
	calls []string
	last  time.Time // of any refusal, give or take refusalPrecision
}

// NoteRefusedCall records that the discovery socket of a Pod has refused a call, such as "POST /containers/create".
func (n *Node) NoteRefusedCall(uid, call string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[types.UID(uid)]; w != nil && w.refused.add(call, n.cfg.Now()) {
		w.wake()
	}
}

// add reports whether the condition has changed.
func (r *refusedCalls) add(call string, now time.Time) bool {
	call = strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return '?'
		}
		return c
	}, call[:min(len(call), maxRefusedLength)])

	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.last) >= refusalMemory {
		r.calls = nil
	}

	hasRoom := len(r.calls) < maxRefusedCalls
	isFirstChange := isChange(call) && !slices.ContainsFunc(r.calls, isChange)
	isNew := (hasRoom || isFirstChange) && !slices.Contains(r.calls, call)
	if isNew {
		r.calls = append(r.calls, call)
	}
	if !isNew && now.Sub(r.last) < refusalPrecision {
		return false
	}
	r.last = now
	return true
}

func isChange(call string) bool {
	return !strings.HasPrefix(call, "GET ") && !strings.HasPrefix(call, "HEAD ")
}

// condition returns discovery.ConditionRefused, or nil. It keeps the one that an earlier agent has reported.
func (r *refusedCalls) condition(pod *corev1.Pod, now time.Time) *corev1.PodCondition {
	r.mu.Lock()
	defer r.mu.Unlock()

	c := core.PodCondition(pod, discovery.ConditionRefused)
	if len(r.calls) > 0 {
		last := metav1.NewTime(r.last.Truncate(time.Second))
		c = corev1.PodCondition{
			Type: discovery.ConditionRefused, Status: corev1.ConditionTrue, LastProbeTime: last, LastTransitionTime: last,
			Message: "the read-only discovery socket has refused " + strings.Join(r.calls, ", "),
		}
	}
	if slices.ContainsFunc(r.calls, isChange) {
		c.Reason = discovery.ReasonChange
	}
	if c.Type == "" || now.Sub(c.LastProbeTime.Time) >= refusalMemory {
		return nil
	}
	return &c
}
