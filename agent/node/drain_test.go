package node

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// fakeNetwork is a Network whose Release and CheckHostPorts methods the test provides.
type fakeNetwork struct {
	release    func() error
	checkPorts func() error // if nil, all ports are free
}

func (fakeNetwork) MTU() int                                             { return 1500 }
func (fakeNetwork) Admit(context.Context, *corev1.Pod, netip.Addr) error { return nil }
func (fakeNetwork) Dismiss(context.Context, string) error                { return nil }

func (n fakeNetwork) Release(context.Context, *corev1.Pod) ([]string, error) {
	return nil, n.release()
}

func (n fakeNetwork) CheckHostPorts(*corev1.Pod) error {
	if n.checkPorts == nil {
		return nil
	}
	return n.checkPorts()
}

// runAndDelete runs a Pod with a preStop hook on a node with the given network, then deletes the
// Pod. It stores the time of the deletion in start, and stops the agent 40 seconds later.
func (w *world) runAndDelete(network Network, grace int64, start *time.Time) {
	n := w.newNode()
	n.cfg.Network = network
	w.putObject(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Spec: corev1.NodeSpec{PodCIDRs: []string{"10.64.3.0/24"}}})
	defer w.runNode(n)()
	w.putObject(newPod("a", withHooks(nil, execHook("pre"))))
	advance(time.Second)
	*start = time.Now()
	w.delete("a", grace)
	advance(40 * time.Second)
}

func TestPodStopsAfterConnectionsDrain(t *testing.T) {
	tests := map[string]struct {
		drainTime time.Duration // time to answer pending connections
		grace     int64
		want      string
	}{
		"drains in time":                   {300 * time.Millisecond, 30, "released after 1s, answered after 1.3s, stopped after 1.3s"},
		"never drains":                     {time.Hour, 30, "released after 1s, stopped after 8.5s"},
		"drains slowly":                    {5 * time.Second, 30, "released after 1s, answered after 6s, stopped after 6s"},
		"never drains, long grace period":  {time.Hour, 300, "released after 1s, stopped after 11s"},
		"never drains, short grace period": {time.Hour, 4, "released after 1s, stopped after 2s"},
		"no grace period":                  {time.Hour, 0, ""},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var start time.Time
				d := &timeline{}
				record := func(step string) { d.add("%s after %v", step, time.Since(start)) }
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{
						Runs: containertest.Forever,
						Exec: func(context.Context, container.ExecSpec) (int, error) {
							record("stopped")
							return 0, nil
						},
						WaitIdle: func(ctx context.Context) error {
							select {
							case <-ctx.Done():
								return ctx.Err()
							case <-time.After(tt.drainTime):
								record("answered")
								return nil
							}
						},
					}
				})
				w.runAndDelete(fakeNetwork{release: func() error {
					time.Sleep(time.Second)
					record("released")
					return nil
				}}, tt.grace, &start)
				if got := d.read(); got != tt.want || len(w.running("a")) > 0 {
					t.Errorf("got  %s; %d running\nwant %s; 0 running", got, len(w.running("a")), tt.want)
				}
				wantWarning := tt.drainTime == time.Hour && tt.grace > 0
				if got := w.hasEvent(reasonNotDrained); got != wantWarning {
					t.Errorf("warning emitted = %t, want %t", got, wantWarning)
				}
			})
		})
	}
}

// slowNetwork is a Network in which n2 sends traffic to all Pods until acked is closed.
type slowNetwork struct {
	fakeNetwork
	acked chan struct{}
}

func (n slowNetwork) Release(ctx context.Context, _ *corev1.Pod) ([]string, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-n.acked:
		return nil, nil
	case <-time.After(5 * time.Second):
		return []string{"n2"}, nil
	}
}

func TestPodWaitsForSlowNode(t *testing.T) {
	tests := map[string]struct {
		ackAfter, shortenAfter time.Duration
		grace                  int64
		want                   string
		wantWarning            bool
	}{
		"slow node":              {ackAfter: 22 * time.Second, grace: 30, want: "stopped after 22s"},
		"hung node":              {ackAfter: time.Hour, grace: 300, want: "stopped after 30s", wantWarning: true},
		"short grace period":     {ackAfter: time.Hour, grace: 2, want: "stopped after 8s", wantWarning: true},
		"shortened grace period": {ackAfter: time.Hour, shortenAfter: 7 * time.Second, grace: 30, want: "stopped after 10s", wantWarning: true},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var start time.Time
				d := &timeline{}
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
						d.add("stopped after %v", time.Since(start))
						return 0, nil
					}}
				})

				const deletedAt = time.Second
				network := slowNetwork{acked: make(chan struct{})}
				time.AfterFunc(deletedAt+tt.ackAfter, func() { close(network.acked) })
				if tt.shortenAfter > 0 {
					time.AfterFunc(deletedAt+tt.shortenAfter, func() { w.delete("a", tt.grace-1) })
				}
				w.runAndDelete(network, tt.grace, &start)

				if got := d.read(); got != tt.want {
					t.Errorf("got  %s\nwant %s", got, tt.want)
				}
				if got := w.hasEvent(reasonNotDrained); got != tt.wantWarning {
					t.Errorf("warning emitted = %t, want %t", got, tt.wantWarning)
				}
			})
		})
	}
}

// A leader election while the node waits for traffic to a terminating Pod to stop must not cause
// connections to be dropped.
func TestReleaseSurvivesElection(t *testing.T) {
	for name, tt := range map[string]struct {
		election time.Duration
		grace    int64
		want     string
	}{
		"new leader elected":                      {time.Second, 30, "released after 2s, stopped after 2s"},
		"slow election":                           {8 * time.Second, 30, "released after 9s, stopped after 9s"},
		"no leader elected":                       {time.Hour, 30, "stopped after 11.05s"},
		"no leader elected, short grace period":   {time.Hour, 4, "stopped after 5.05s"},
		"no leader elected, minimal grace period": {time.Hour, 1, "stopped after 2.55s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var start time.Time
				d := &timeline{}
				record := func(step string) { d.add("%s after %v", step, time.Since(start)) }
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
						record("stopped")
						return 0, nil
					}}
				})
				w.runAndDelete(fakeNetwork{release: func() error {
					if time.Since(start) < time.Second {
						time.Sleep(time.Second)
						return errors.New("leadership lost")
					}
					if time.Since(start) < time.Second+tt.election {
						return errors.New("no leader")
					}
					record("released")
					return nil
				}}, tt.grace, &start)
				if got := d.read(); got != tt.want {
					t.Errorf("got  %s\nwant %s", got, tt.want)
				}
			})
		})
	}
}

// Without a leader, a Pod's lease expires. The Pod must get its stop signal well before that.
func TestLeasedPodDoesNotWaitForSlowElection(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{core.AnnotationExclusive: "true"}}}
	if got := electionAllowance(pod, 30*time.Second); got != 0 {
		t.Errorf("electionAllowance = %v, want 0", got)
	}
}
