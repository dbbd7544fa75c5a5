package backend

import (
	"context"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A request waits this long for a trial, and is then refused with the reason.
const (
	MaxTrialWait       = 10 * time.Minute
	MaxSilentTrialWait = time.Minute // if the client cannot be notified of the wait
)

// TrialRefusal returns the error for a request that a trial prevents.
func TrialRefusal(t *projectop.Operation) error {
	return Errorf(connect.CodeFailedPrecondition, ExitFailed, t.Hint(), "%s", t.Reason())
}

// CheckOpen refuses access to a Pod of a closed project, because its effects may be undone.
func (s *Server) CheckOpen(pod *corev1.Pod) error {
	if !projectop.IsMember(pod) {
		return nil
	}
	if t := projectop.Enclosing(s.Cfg.Consensus.Store(), pod); t != nil {
		return TrialRefusal(t)
	}
	return nil
}

// AwaitTrial waits until blocker returns nil, and refuses to wait for a stuck trial. It passes the
// reason for a wait to notify, which may be nil.
func (s *Server) AwaitTrial(ctx context.Context, blocker func() *projectop.Operation, notify func(string) error) error {
	watch := s.watchTrials()
	defer watch.Close()

	t := blocker()
	limit := MaxSilentTrialWait
	if t != nil && !t.Stuck && notify != nil {
		limit = MaxTrialWait
		if err := notify("waiting, because " + t.Reason()); err != nil {
			return err
		}
	}

	timeout := time.After(limit)
	for t != nil {
		if t.Stuck {
			return TrialRefusal(t)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return TrialRefusal(t)
		case <-watch.C():
		}
		t = blocker()
	}
	return nil
}

func (s *Server) watchTrials() *state.Watch {
	return s.Cfg.Consensus.Store().Changed(state.Selector{Kind: release.KindHistory}, state.Selector{Kind: release.KindClosure})
}

// DataWork is an operation that reads or replaces data, and must not overlap a trial.
type DataWork struct {
	Name      string   // such as "a backup"
	Namespace string   // empty for all
	Claims    []string // empty for all
	IfStuck   bool     // it may run during a stuck trial
}

func (w *DataWork) concerns(hasClaim func(string) bool) bool {
	return len(w.Claims) == 0 || slices.ContainsFunc(w.Claims, hasClaim)
}

// trials returns the active trials that the work would touch.
func (w *DataWork) trials(store *state.Store) []*projectop.Operation {
	return slices.DeleteFunc(projectop.Trials(store, w.Namespace), func(t *projectop.Operation) bool { return !w.concerns(t.HasClaim) })
}

// workList holds the DataWork that is in progress on this node.
type workList struct {
	mu      sync.Mutex
	running []*DataWork
}

// add lists w and returns the stuck trials that it overlaps, or returns a trial that it must wait for.
// A trial is stored before it reads the list, so one of the two always sees the other.
func (l *workList) add(store *state.Store, w *DataWork) (stuck []string, blocker *projectop.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, t := range w.trials(store) {
		if !t.Stuck || !w.IfStuck {
			return nil, t
		}
		stuck = append(stuck, t.Project)
	}
	l.running = append(l.running, w)
	return stuck, nil
}

func (l *workList) remove(w *DataWork) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = slices.DeleteFunc(l.running, func(other *DataWork) bool { return other == w })
}

// DataWorkOn names the work in progress that touches one of the claims, or returns "".
func (s *Server) DataWorkOn(namespace string, claims []string) string {
	s.work.mu.Lock()
	defer s.work.mu.Unlock()

	for _, w := range s.work.running {
		inNamespace := w.Namespace == "" || w.Namespace == namespace
		if inNamespace && w.concerns(func(name string) bool { return slices.Contains(claims, name) }) {
			return w.Name
		}
	}
	return ""
}

type workKey struct{}

// BeginDataWork waits until no trial is in the way, and makes new trials wait. The work must use the
// returned context, and pass its result through end. Work within other work begins at once.
func (s *Server) BeginDataWork(ctx context.Context, w DataWork) (_ context.Context, end func(error) error, _ error) {
	if ctx.Value(workKey{}) != nil {
		return ctx, func(err error) error { return err }, nil
	}

	var stuck []string
	err := s.AwaitTrial(ctx, func() (blocker *projectop.Operation) {
		stuck, blocker = s.work.add(s.Cfg.Consensus.Store(), &w)
		return blocker
	}, nil)
	if err != nil {
		return ctx, nil, err
	}

	ctx, cancel := context.WithCancel(context.WithValue(ctx, workKey{}, true))
	interrupted := make(chan *projectop.Operation, 1)
	go func() {
		defer cancel()
		interrupted <- s.awaitClosure(ctx, &w, stuck)
	}()

	return ctx, func(err error) error {
		cancel()
		t := <-interrupted
		s.work.remove(&w)
		if t != nil && err != nil {
			return TrialRefusal(t)
		}
		return err
	}, nil
}

// awaitClosure returns a trial that closes its project despite w, or nil once ctx is done. That happens
// if another node is the leader. It ignores the projects in except.
func (s *Server) awaitClosure(ctx context.Context, w *DataWork, except []string) *projectop.Operation {
	watch := s.watchTrials()
	defer watch.Close()

	for {
		for _, t := range w.trials(s.Cfg.Consensus.Store()) {
			if t.Closed && !slices.Contains(except, t.Project) {
				return t
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}
