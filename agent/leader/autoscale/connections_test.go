package autoscale_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// hangs marks a node that never responds to OpenByEndpoint.
var hangs = map[string]int64{"": 1}

// OpenByEndpoint implements autoscale.Sampler.
func (l *load) OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error) {
	l.mu.Lock()
	held, counts := l.held[node]
	l.mu.Unlock()
	if held[""] > 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	out := map[string]int64{}
	for _, addr := range addresses {
		if counts {
			out[addr] = held[addr]
		}
	}
	return out, nil
}

// addressPods gives the Pod on node nN the address 10.64.N.2.
func (l *load) addressPods() {
	l.Settle()
	for _, p := range l.Pods() {
		p.Status.PodIP = fmt.Sprintf("10.64.%s.2", p.Spec.NodeName[1:])
		l.Put(p)
	}
}

func (l *load) nodesWithPods() (out []string) {
	for _, p := range l.Pods() {
		out = append(out, p.Spec.NodeName)
	}
	slices.Sort(out)
	return out
}

func TestScaleDownRemovesLeastConnectedPod(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	type held = map[string]map[string]int64
	for name, tt := range map[string]struct {
		held   held
		costly string // node whose Pod has a deletion cost
		left   string
	}{
		"busy on n1":                          {held: held{"n1": {}, "n2": {"10.64.1.2": 1}, "n3": {}}, left: "n1"},
		"busy on n2":                          {held: held{"n1": {"10.64.2.2": 1}, "n2": {}, "n3": {}}, left: "n2"},
		"counts are summed across nodes":      {held: held{"n1": {"10.64.3.2": 2, "10.64.1.2": 3}, "n2": {"10.64.3.2": 2}, "n3": {}}, left: "n3"},
		"deletion cost takes precedence":      {held: held{"n1": {"10.64.1.2": 9}, "n2": {}, "n3": {}}, costly: "n2", left: "n2"},
		"older build does not count as idle":  {held: held{"n2": {}, "n3": {}}, left: "n1"},
		"hanging node does not count as idle": {held: held{"n1": {}, "n2": hangs, "n3": {}}, left: "n2"},
		"busy Pod outranks unknown Pod":       {held: held{"n1": {"10.64.3.2": 1}, "n2": hangs, "n3": {}}, left: "n3"},
	} {
		t.Run(name, func(t *testing.T) {
			underLoad(t, leadertest.ThreeNodes, func(l *load) {
				l.held = tt.held
				l.Deploy("web", 3, "web:1", leadertest.Requests("200m", "1Gi"))
				l.addressPods()
				for _, p := range l.Pods() {
					if p.Spec.NodeName == tt.costly {
						metav1.SetMetaDataAnnotation(&p.ObjectMeta, corev1.PodDeletionCost, "1")
						l.Put(p)
					}
				}
				l.autoscale("web", "web", 1, 10)
				l.wantReplicas("web", 75*time.Second, 3, 1)
				if got := l.nodesWithPods(); !slices.Equal(got, []string{tt.left}) {
					t.Errorf("Pods are left on %v, want %s", got, tt.left)
				}
			})
		})
	}
}

// Old connection counts must not affect a later manual scale-down.
func TestConnectionCountsExpire(t *testing.T) {
	t.Parallel()
	for i, open := range []map[string]int64{{"10.64.1.2": 9, "10.64.2.2": 1}, {"10.64.1.2": 1, "10.64.2.2": 9}} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			underLoad(t, leadertest.ThreeNodes, func(l *load) {
				l.held = map[string]map[string]int64{"n1": open, "n2": {}, "n3": {}}
				l.Deploy("web", 3, "web:1", leadertest.Requests("200m", "1Gi"))
				l.addressPods()
				for _, p := range l.Pods() { // the newest is removed first
					p.CreationTimestamp = metav1.Unix(int64(p.Spec.NodeName[1]), 0)
					l.Put(p)
				}
				l.autoscale("web", "web", 1, 2)
				l.wantReplicas("web", 20*time.Second, 3, 2)
				l.EditDeployment("web", leadertest.Replicas(1))
				l.Settle()
				if left := fmt.Sprint(l.nodesWithPods()); left != "[n1]" {
					t.Errorf("Pods are left on %s, want only the oldest, on n1", left)
				}
			})
		})
	}
}
