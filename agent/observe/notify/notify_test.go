package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A world is the cluster around a Notifier. Its target "hung" never responds.
type world struct {
	t     *testing.T
	store *state.Store
	file  string

	mu       sync.Mutex
	leader   string
	changed  chan struct{}
	problems []Problem
	samples  int
	reject   func(*delivery.Message) bool
	received []*delivery.Message
	// partial, if set, names the recipients that the mail server rejects.
	partial *delivery.PartialError
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(&world{t: t, store: state.New(), file: filepath.Join(t.TempDir(), "quorum"), leader: "n1", changed: make(chan struct{})})
	})
}

func (w *world) with(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *world) Store() *state.Store { return w.store }

func (w *world) Commit(_ context.Context, txn *logv1.Txn) (index uint64, err error) {
	w.with(func() {
		index = w.store.Index() + 1
		err = w.store.Apply(index, txn)
	})
	return index, err
}

func (*world) CaughtUp() bool { return true }

func (w *world) Leader() (name string) {
	w.with(func() { name = w.leader })
	return name
}

func (w *world) LeaderChanged() (c <-chan struct{}) {
	w.with(func() { c = w.changed })
	return c
}

func (w *world) setLeader(name string) {
	w.with(func() {
		close(w.changed)
		w.leader = name
		w.changed = make(chan struct{})
	})
}

func (w *world) put(obj object.Object) {
	obj.SetUID(types.UID(obj.GetName()))
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		_, err = w.Commit(w.t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) addTarget(name, kind string) {
	w.put(&cluster.NotificationTarget{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: cluster.NotificationTargetSpec{Type: kind, After: metav1.Duration{Duration: time.Minute}}})
}

func (w *world) send(ctx context.Context, t *cluster.NotificationTarget, m *delivery.Message) (err error) {
	if t.Name == "hung" {
		sleep(ctx, delivery.Timeout)
		return context.DeadlineExceeded
	}
	w.with(func() {
		if w.reject != nil && w.reject(m) {
			err = errors.New("status 500")
			return
		}
		if w.partial != nil && slices.Equal(t.Spec.To, w.partial.Rejected) {
			err = errors.New("all recipients are rejected")
			return
		}

		w.received = append(w.received, m)
		if w.partial != nil {
			err = w.partial
		}
	})
	return err
}

// start runs one of the loops of a new Notifier.
func (w *world) start(name string, loop func(context.Context, *Notifier) error) (stop func()) {
	n := New(Config{
		Name: name, Consensus: w, Send: w.send, QuorumFile: w.file + name, Now: time.Now, Logger: slog.New(slog.DiscardHandler),

		Voters: func() ([]string, []string) { return []string{"n2", "n4"}, []string{"n1", "n3", "n5"} },
		Problems: func(context.Context) (out []Problem, _ error) {
			w.with(func() {
				out = w.problems
				w.samples++
			})
			return out, nil
		},
	})
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error)
	go func() { done <- loop(ctx, n) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	})
	w.t.Cleanup(stop)
	return stop
}

func lead(ctx context.Context, n *Notifier) error   { return n.Lead(ctx, 1) }
func follow(ctx context.Context, n *Notifier) error { return n.Run(ctx) }

// pass lets the problems last for d.
func (w *world) pass(d time.Duration, problems ...Problem) {
	w.with(func() { w.problems = problems })
	time.Sleep(d)
	synctest.Wait()
}

// want checks the messages since the last call, and returns them.
func (w *world) want(want ...string) (messages []*delivery.Message) {
	w.t.Helper()
	w.with(func() {
		messages = w.received
		w.received = nil
	})
	var got []string
	for _, m := range messages {
		got = append(got, m.Status+" "+m.Problem)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Fatalf("messages (-want +got):\n%s", diff)
	}
	return messages
}

var (
	nodeDown = Problem{ID: "n3", Object: "node/n3", Summary: "node n3 is down"}
	dbDown   = Problem{ID: "db", Namespace: "shop", Object: "statefulset/db", Summary: "db is down", Cause: "n3"}
	webDown  = Problem{ID: "web", Namespace: "shop", Object: "deployment/web", Summary: "web is down"}
)

func TestIncidentSurvivesChangeOfLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("hung", delivery.Webhook)
		w.addTarget("ok", delivery.Webhook)
		stop := w.start("n1", lead)
		w.pass(55*time.Second, nodeDown, dbDown)
		w.want()
		w.pass(16*time.Second, nodeDown, dbDown)
		first := w.want("firing n3")[0]
		if !slices.Equal(first.Effects, []string{dbDown.Summary}) {
			t.Errorf("effects = %q, want the database", first.Effects)
		}
		stop()
		w.start("n2", lead)
		w.pass(time.Hour, nodeDown, dbDown)
		w.pass(30*time.Second, Problem{ID: "db"}) // recovers after its node
		w.want()
		w.pass(time.Minute)
		if last := w.want("resolved n3")[0]; last.ID != first.ID {
			t.Errorf("the resolution has ID %s, want %s", last.ID, first.ID)
		}
		w.pass(time.Hour)
		w.pass(2*time.Minute, nodeDown)
		if w.want("firing n3")[0].ID == first.ID {
			t.Error("a later incident has the same ID")
		}
	})
}

func TestWhichProblemsAreReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start("n1", lead)
		w.pass(time.Hour, webDown)
		if w.samples > 0 {
			t.Errorf("sampled %d times without a target", w.samples)
		}
		w.pass(0)
		w.addTarget("ok", delivery.Webhook)
		index := w.store.Index()
		w.pass(30*time.Second, nodeDown)
		w.pass(time.Hour, Problem{ID: "rollout", Transient: true}, Problem{ID: "self", Object: "notificationtarget/ok"})
		w.want()
		if w.store.Index() != index {
			t.Error("wrote to the log without an incident")
		}
		w.pass(11*time.Second, Problem{ID: "job", Final: true})
		w.pass(2 * time.Minute)
		w.want("firing job", "resolved job")
		w.put(&cluster.NotificationSilence{ObjectMeta: metav1.ObjectMeta{Name: "s"}, Spec: cluster.NotificationSilenceSpec{Namespace: "shop", Until: metav1.NewTime(time.Now().Add(time.Hour))}})
		w.pass(59*time.Minute, webDown, nodeDown)
		w.want("firing n3")
		w.pass(2*time.Minute, webDown, nodeDown)
		w.want("firing web")
	})
}

func TestSustainedProblemDoesNotWaitAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		// The second outage counts as flapping, which delays its resolution.
		for _, settle := range []time.Duration{2 * time.Minute, 10 * time.Minute} {
			w.pass(2 * time.Minute)
			w.pass(30*time.Second, Problem{ID: "site", Sustained: true, Since: time.Now().Add(-time.Minute)})
			w.want("firing site")

			w.pass(settle)
			resolved := w.want("resolved site")[0]
			if got := resolved.Ended.Sub(resolved.Since); got < 90*time.Second || got > 90*time.Second+sampleInterval {
				t.Errorf("the problem lasted %v, want 90 s", got)
			}
		}

		// The problem outlasts its cause, which has had its own incident.
		effect := Problem{ID: "effect", Sustained: true, Since: time.Now().Add(-time.Minute), Cause: "web"}
		w.pass(30*time.Second, effect)
		effect.Cause = ""
		w.pass(30*time.Second, effect)
		w.want()
	})
}

func TestFlappingNodeIsOneIncident(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		for range 30 {
			w.pass(30*time.Second, nodeDown)
			w.pass(3 * time.Minute)
		}
		w.want("firing n3")
		w.pass(5 * time.Minute)
		w.want("resolved n3")
	})
}

func TestRetries(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		ids := map[string]bool{}
		w.reject = func(m *delivery.Message) bool {
			ids[m.ID] = true
			return m.Problem == "n3"
		}
		stop := w.start("n1", lead)
		w.pass(5*time.Minute, nodeDown, webDown)
		w.want("firing web")
		stop()
		w.start("n2", lead)
		w.pass(time.Hour, webDown)
		w.with(func() { w.reject = nil })
		w.pass(maxBackoff, webDown)
		if m := w.want("firing n3", "resolved n3")[0]; len(ids) != 2 || !ids[m.ID] {
			t.Errorf("the attempts had the IDs %v, want two that include %s", ids, m.ID)
		}
	})
}

func TestRejectedRecipient(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("mail", delivery.Email)
		wantError := func(want bool) {
			t.Helper()
			target, err := object.Decode[cluster.NotificationTarget](w.store.List(cluster.KindNotificationTarget, "", "")[0])
			if err != nil || (target.Status.Error != "") != want {
				t.Errorf("got target %+v, %v; want an error in its status: %t", target, err, want)
			}
		}
		w.partial = &delivery.PartialError{Rejected: []string{"closed@b.test"}}
		stop := w.start("n1", lead)
		w.pass(time.Hour, nodeDown)
		w.want("firing n3")
		stop()
		w.start("n2", lead)
		w.pass(time.Hour, nodeDown)
		wantError(true)

		row := w.store.List(cluster.KindNotificationTarget, "", "")[0]
		tested, err := object.Decode[cluster.NotificationTarget](row)
		if err != nil {
			t.Fatal(err)
		}
		tested.Status.Error = "" // as after a test message
		op, err := object.Put(tested, row.Version)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Commit(w.t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
			t.Fatal(err)
		}
		w.pass(time.Hour, nodeDown)
		wantError(false)

		w.with(func() { w.partial = &delivery.PartialError{Rejected: []string{"busy@b.test"}, Temporary: true} })
		w.pass(10 * time.Minute)
		w.want("resolved n3")
		wantError(true)
		w.with(func() { w.partial = nil })
		w.pass(time.Hour)
		w.want("resolved n3") // for the deferred recipient
		wantError(false)
	})
}

func TestRejectedRecipientWithoutQuorum(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("mail", delivery.Email)
		w.partial = &delivery.PartialError{Rejected: []string{"closed@b.test"}}
		w.start("n2", follow)
		w.setLeader("")
		w.pass(time.Hour)
		w.setLeader("n2")
		w.pass(time.Hour)
		w.want("firing "+quorumProblem, "resolved "+quorumProblem)
	})
}

func TestNamespaceCannotUseUpIncidents(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		var problems []Problem
		var want []string
		for i := range 500 {
			problems = append(problems, Problem{ID: fmt.Sprint(i), Namespace: "noisy"})
			if i < maxPerNamespace {
				want = append(want, fmt.Sprint("firing ", i))
			}
		}
		w.pass(5*time.Minute, append(problems, webDown)...)
		w.want(append(want, "firing web", "firing namespace/noisy:overflow")...)
	})
}

func TestHeartbeats(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Heartbeat)
		for _, kind := range []string{delivery.Heartbeat, delivery.Webhook} {
			w.put(&cluster.NotificationTarget{ObjectMeta: metav1.ObjectMeta{Name: "paused-" + kind}, Spec: cluster.NotificationTargetSpec{Type: kind, Paused: true}})
		}
		index := w.store.Index()
		w.start("n1", lead)
		w.pass(150*time.Second, nodeDown)
		w.want(" ", " ", " ")
		if w.store.Index() != index || w.samples > 0 {
			t.Errorf("heartbeats caused %d log entries and %d samples", w.store.Index()-index, w.samples)
		}
	})
}

func TestOneVoterReportsLostQuorum(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		stop := w.start("n2", follow)
		w.start("n4", follow)
		w.setLeader("")
		w.pass(10 * time.Second) // an election
		w.setLeader("n2")
		w.pass(time.Hour)
		w.setLeader("")
		w.pass(time.Hour)
		first := w.want("firing " + quorumProblem)[0]
		stop()
		w.start("n2", follow)
		w.pass(time.Hour)
		w.setLeader("n4")
		w.pass(time.Hour)
		if last := w.want("resolved " + quorumProblem)[0]; last.ID != first.ID {
			t.Errorf("the resolution has ID %s, want %s", last.ID, first.ID)
		}
	})
}

func TestNewLeaderResumesWaitingPeriod(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		down := nodeDown
		down.Since = time.Now()
		stop := w.start("n1", lead)
		w.pass(45*time.Second, down)
		stop()
		w.start("n2", lead)
		w.pass(confirmTime-time.Second, down)
		w.want()
		w.pass(2*time.Second, down)
		w.want("firing n3")
	})
}

func TestDeletedJob(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		expire := func(event, job, eventType string) {
			w.put(&corev1.Event{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: event}, InvolvedObject: corev1.ObjectReference{Name: job},
				Type: eventType, Reason: batch.ReasonExpired, LastTimestamp: metav1.Now(),
			})
		}
		expire("a", "old", corev1.EventTypeWarning)
		w.pass(time.Hour)
		expire("b", "failed", corev1.EventTypeWarning)
		expire("c", "complete", corev1.EventTypeNormal)
		expire("d", "x; reboot", corev1.EventTypeWarning)
		w.pass(30 * time.Second) // an election
		w.start("n1", lead)
		w.pass(time.Hour)
		w.want("firing shop/job/failed:health", "resolved shop/job/failed:health")
	})
}

func TestNoticeIsSentOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		failover := Problem{ID: "failover", Namespace: "shop", Object: "persistentvolumeclaim/data", Summary: "data failed over", Notice: true}
		w.addTarget("ops", delivery.Webhook)
		stop := w.start("n1", lead)
		w.pass(sampleInterval+time.Second, failover)
		w.want("notice failover")
		stop()
		defer w.start("n2", lead)()
		w.pass(5*time.Minute, failover)
		w.pass(5 * time.Minute)
		w.want()
		if left := list[cluster.NotificationTarget](New(Config{Consensus: w, Logger: slog.New(slog.DiscardHandler)}), cluster.KindNotificationTarget)[0].Status.Incidents; len(left) > 0 {
			w.t.Errorf("the target still stores %+v", left)
		}
	})
}

func TestPlannedPauseNeitherBeginsNorEndsIncident(t *testing.T) {
	inWorld(t, func(w *world) {
		paused := webDown
		paused.Expected = true
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		w.pass(5*time.Minute, paused)

		failed := time.Now()
		w.pass(2*time.Minute, webDown)
		w.pass(5*time.Minute, paused)
		w.pass(2*time.Minute, webDown)
		if since := w.want("firing web")[0].Since; since.Before(failed) {
			t.Errorf("the incident began at %v, want no earlier than %v", since, failed)
		}
	})
}
