package cache

import (
	"encoding/json"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

func TestUnhealthyNodeAvoided(t *testing.T) {
	for kind, want := range map[corev1.NodeConditionType]bool{
		corev1.NodeDiskPressure: true, corev1.NodeMemoryPressure: true, corev1.NodePIDPressure: true,
		object.NodeDiskReadOnly: true, object.NodeDiskFailing: true, object.NodeDiskSlow: true,
		corev1.NodeNetworkUnavailable: false,
	} {
		for _, status := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
			n := corev1.Node{
				TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: "n1"},
				Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: kind, Status: status}}},
			}
			body, err := json.Marshal(n)
			if err != nil {
				t.Fatal(err)
			}
			node, err := newNodeInfo(&state.Row{Key: state.Key{Kind: object.KindNode, Name: "n1"}, Body: body})
			if err != nil {
				t.Fatal(err)
			}
			if got := node.Place.Unfit || node.Place.Slow; got != (want && status == corev1.ConditionTrue) {
				t.Errorf("condition %s is %s: node avoided = %v, want the opposite", kind, status, got)
			}
		}
	}
}

// Node clocks differ and jump, so timeouts start when the leader sees a change, regardless of the
// change's timestamp.
func TestRemoteTimestampsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, ahead := range []time.Duration{0, time.Hour, -time.Hour} {
			m := New(slog.New(slog.DiscardHandler), func() time.Time { return time.Now().Round(0) })
			close(m.Synced)
			down := &Node{uid: "n", Place: scheduling.Node{Name: "n1"}, Ready: corev1.ConditionUnknown, Since: time.Now().Add(ahead)}
			m.ageNode(down)
			m.Nodes["n1"] = down
			p := &Pod{Uid: "p", Key: state.Key{Kind: object.KindPod, Name: "p"}, Ready: true, Since: time.Now().Add(ahead), Created: time.Now().Add(ahead)}
			m.agePod(p)
			m.Pods[p.Key] = p
			time.Sleep(5 * time.Second)
			updated := *down
			updated.Since = time.Now().Add(ahead)
			m.ageNode(&updated)
			if got := time.Since(updated.Since); got != 5*time.Second {
				t.Errorf("clock ahead by %s: node down for %s, want 5s", ahead, got)
			}
			later := *p
			later.Since = time.Now().Add(ahead)
			m.agePod(&later)
			if got := time.Since(later.Since); got != 5*time.Second {
				t.Errorf("clock ahead by %s: Pod ready for %s, want 5s", ahead, got)
			}
			if got := time.Since(later.CreatedAt); got != 5*time.Second {
				t.Errorf("clock ahead by %s: Pod is %s old, want 5s", ahead, got)
			}
		}
	})
}

// A new leader dates existing state by its timestamps. A future timestamp is treated as now, node
// downtime starts from zero, and truncation to seconds never makes anything appear older.
func TestInitialSyncClampsTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			ahead, want time.Duration
		}{{-time.Minute, 59 * time.Second}, {-500 * time.Millisecond, 0}, {time.Hour, 0}} {
			m := New(slog.New(slog.DiscardHandler), func() time.Time { return time.Now().Round(0) })
			p := &Pod{Ready: true, Since: time.Now().Add(tt.ahead), Created: time.Now().Add(tt.ahead)}
			m.agePod(p)
			if got := time.Since(p.Since); got != tt.want {
				t.Errorf("timestamp offset %s: ready for %s, want %s", tt.ahead, got, tt.want)
			}
			n := &Node{Ready: corev1.ConditionUnknown, Since: time.Now().Add(tt.ahead)}
			m.ageNode(n)
			if time.Since(n.Since) != 0 {
				t.Errorf("timestamp offset %s: down for %s, want 0", tt.ahead, time.Since(n.Since))
			}
		}
	})
}
