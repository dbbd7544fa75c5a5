package sleep_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	idle  = autoscaling.DefaultIdleTimeout
	slack = 15 * time.Second // covers two polls
)

var (
	serviceKey = state.Key{Kind: object.KindService, Namespace: "default", Name: "web"}
	hpaKey     = state.Key{Kind: object.KindHorizontalPodAutoscaler, Namespace: "default", Name: "web"}
)

// A world has a Deployment web that may sleep. Its clients use the node n2.
type world struct {
	*leadertest.World

	mu       sync.Mutex
	requests int
	open     int64
	silent   bool
	closing  func() // called once when n2 is asked to confirm that it holds requests
}

func (w *world) Activity(_ context.Context, node string, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	activity := &skeinv1.ServiceActivity{}
	if node == "n2" {
		if w.silent {
			return nil, errors.New("no answer")
		}
		if req.GetWaitIndex() > 0 && w.closing != nil {
			w.closing()
			w.closing = nil
		}
		activity = &skeinv1.ServiceActivity{Revision: fmt.Sprint(w.requests, w.open), Open: w.open}
	}
	return &skeinv1.ServiceActivityResponse{Services: map[string]*skeinv1.ServiceActivity{"default/web": activity}}, nil
}

func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func run(t *testing.T, test func(*world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: leadertest.New(t, "n1")}
		w.Configure(func(cfg *leader.Config) { cfg.Activity = w })
		w.Join("n1")
		w.Join("n2")
		w.Join("n3")
		w.StartLeader()
		w.Deploy("web", 2, "web:1")
		w.Put(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "svc-web"},
			Spec:       corev1.ServiceSpec{ClusterIP: "10.96.0.7", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
		})
		w.Settle()
		w.Put(&autoscalingv2.HorizontalPodAutoscaler{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "hpa-web"},
			Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
				ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{Kind: object.KindDeployment, Name: "web"},
				MinReplicas:    new(int32(0)), MaxReplicas: 2,
			},
		})
		test(w)
		w.Close()
	})
}

// stays checks that the Deployment keeps its Pods for d.
func (w *world) stays(d time.Duration) {
	w.T.Helper()
	generation := w.Deployment("web").Generation
	time.Sleep(d)
	if got := w.Deployment("web"); got.Generation != generation || *got.Spec.Replicas == 0 {
		w.T.Fatalf("the Deployment was scaled within %s, and has %d replicas", d, *got.Spec.Replicas)
	}
}

// sleepsAfter checks that the Deployment falls asleep after d, and not before.
func (w *world) sleepsAfter(d time.Duration) {
	w.T.Helper()
	w.stays(d - time.Second)
	time.Sleep(slack)
	if !autoscaling.Asleep(w.Deployment("web")) || w.ReadyPods("web") > 0 || w.mark() != autoscaling.OnDemand {
		w.T.Fatalf("not asleep after %s: %s", d+slack, w.condition())
	}
}

func (w *world) service() *corev1.Service {
	return leadertest.Decode[corev1.Service](w.World, leadertest.MustGet(w.World, serviceKey))
}

func (w *world) mark() string { return w.service().Annotations[autoscaling.AnnotationOnDemand] }

func (w *world) condition() string {
	for _, c := range leadertest.Decode[autoscalingv2.HorizontalPodAutoscaler](w.World, leadertest.MustGet(w.World, hpaKey)).Status.Conditions {
		if c.Type == autoscaling.ConditionIdle {
			return c.Reason + ": " + c.Message
		}
	}
	return ""
}

func (w *world) wantCondition(want string) {
	w.T.Helper()
	if got := w.condition(); !strings.Contains(got, want) || want == "" && got != "" {
		w.T.Errorf("got condition %q, want %q", got, want)
	}
}

func (w *world) wake() {
	if err := w.Leader().Wake(w.T.Context(), serviceKey); err != nil {
		w.T.Error(err)
	}
}

func TestSleepAndWake(t *testing.T) {
	run(t, func(w *world) {
		w.sleepsAfter(idle)
		w.wantCondition(autoscaling.ReasonAsleep)
		written := len(w.Transactions())
		time.Sleep(idle)
		if n := len(w.Transactions()) - written; n > 0 {
			t.Errorf("%d transactions while asleep", n)
		}
		w.wake()
		w.wantCondition("")
		w.stays(slack)
		w.WantComplete("web", 1)
		time.Sleep(idle + slack)
		w.wantCondition(autoscaling.ReasonAsleep)
	})
}

func TestOccasionalRequestsPreventSleep(t *testing.T) {
	run(t, func(w *world) {
		for range 12 {
			w.stays(time.Minute)
			w.change(func() { w.requests++ })
		}
		w.sleepsAfter(idle)
	})
}

func TestSilentConnectionPreventsSleep(t *testing.T) {
	run(t, func(w *world) {
		w.change(func() { w.open = 1 })
		w.stays(2 * idle)
		w.change(func() { w.open = 0 })
		w.sleepsAfter(idle)
	})
}

func TestUnknownUsePreventsSleep(t *testing.T) {
	run(t, func(w *world) {
		w.change(func() { w.silent = true })
		w.stays(2 * idle)
		w.wantCondition("its traffic on node n2 is unknown")
		w.change(func() { w.silent = false })
		w.sleepsAfter(idle)
	})
}

func TestLostNode(t *testing.T) {
	for name, tt := range map[string]struct {
		fail   func(w *leadertest.World, node string)
		asleep bool
	}{
		"powered off":      {(*leadertest.World).PowerOff, true},
		"still forwarding": {(*leadertest.World).CrashAgent, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.change(func() { w.silent = true })
				tt.fail(w.World, "n2")
				time.Sleep(2 * idle)
				if got := autoscaling.Asleep(w.Deployment("web")); got != tt.asleep {
					t.Errorf("asleep is %t: %s", got, w.condition())
				}
			})
		})
	}
}

func TestNewLeaderRestartsIdleTime(t *testing.T) {
	run(t, func(w *world) {
		w.stays(idle - time.Minute)
		w.StopLeader()
		w.StartLeader()
		w.sleepsAfter(idle)
	})
}

func TestRequestRacesWithSleep(t *testing.T) {
	for name, request := range map[string]func(*world){
		"forwarded": func(w *world) { w.requests++ },
		"held":      (*world).wake,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.change(func() { w.closing = func() { request(w) } })
				w.stays(idle + time.Minute)
				w.change(func() {
					if w.closing != nil || w.mark() != autoscaling.OnDemand {
						t.Errorf("no attempt to sleep, or the Service stays %q", w.mark())
					}
				})
			})
		})
	}
}

func TestOffDoesNotWake(t *testing.T) {
	run(t, func(w *world) {
		w.sleepsAfter(idle)
		w.EditDeployment("web", func(d *appsv1.Deployment) { delete(d.Annotations, autoscaling.AnnotationAsleep) })
		w.wake()
		w.Settle()
		if n := *w.Deployment("web").Spec.Replicas; n != 0 || w.mark() != "" {
			t.Errorf("got %d replicas and the mark %q", n, w.mark())
		}
		w.wantCondition("")
	})
}

func TestDeletingAutoscalerWakes(t *testing.T) {
	run(t, func(w *world) {
		w.sleepsAfter(idle)
		w.Delete(hpaKey)
		w.Settle()
		w.WantComplete("web", 1)
		if w.mark() != "" {
			t.Errorf("the Service keeps the mark %q", w.mark())
		}
	})
}

func TestNoSleepIfNothingWakes(t *testing.T) {
	edit := func(change func(*corev1.ServiceSpec)) func(*world) {
		return func(w *world) {
			w.Settle()
			s := w.service()
			change(&s.Spec)
			w.Put(s)
		}
	}
	for name, change := range map[string]func(*world){
		"no Service": func(w *world) { w.Settle(); w.Delete(serviceKey) },
		"UDP":        edit(func(s *corev1.ServiceSpec) { s.Ports[0].Protocol = corev1.ProtocolUDP }),
		"headless":   edit(func(s *corev1.ServiceSpec) { s.ClusterIP = corev1.ClusterIPNone }),
		"shared": func(w *world) {
			w.Deploy("other", 1, "web:1", func(d *appsv1.Deployment) {
				d.Spec.Template.Labels = map[string]string{"app": "web", "track": "other"}
				d.Spec.Selector.MatchLabels = d.Spec.Template.Labels
			})
			w.Settle()
			for i, p := range w.Pods() {
				p.Status.PodIP = fmt.Sprint("10.64.0.", i+1)
				w.Put(p)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				change(w)
				w.stays(idle + time.Minute)
				w.wantCondition(autoscaling.ReasonCannotWake)
			})
		})
	}
}
