package dnsrecords

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	maxJobs    = 16 // names that are changed at the same time
	jobTimeout = time.Minute
	// checkInterval is how often a name is read, to notice changes at the provider. Such checks start
	// at most every checkSpacing, which leaves most of a rate limit for changes.
	checkInterval = 30 * time.Minute
	checkSpacing  = time.Second
	// firstConflictCheck is short, because users often resolve a conflict right away.
	firstConflictCheck = 10 * time.Second
	// deleteDelay keeps the records of a host that is being replaced. Resolvers can cache the absence
	// of a name for hours.
	deleteDelay = time.Minute
	// saveDelay batches the results of jobs.
	saveDelay = 50 * time.Millisecond

	firstRetry    = time.Second
	maxRetry      = time.Minute
	rejectedRetry = 5 * time.Minute
	maxRateLimit  = time.Hour
)

// An entry is what a worker knows about one name. Its times are on the monotonic clock.
type entry struct {
	dnszone.Name
	want      zones.Records
	goneSince time.Time // when the plan lost the name; zero while it has it
	revision  int64     // of the spec that the last successful job was based on
	running   bool
	attempts  int       // consecutive jobs that failed or found a conflict
	retryAt   time.Time // no job starts before it
	checkAt   time.Time
}

type result struct {
	job  *job
	name dnszone.Name
	err  error
}

// A worker manages one zone. Only the goroutine of run uses its fields.
type worker struct {
	*controller.Term
	cfg      Config
	key      state.Key
	uid      string
	zone     *dnszone.DNSZone // with the status that is being built
	entries  map[string]*entry
	provider dnsprovider.Provider
	settings dnsprovider.Config // of provider

	jobs    sync.WaitGroup
	running int
	results chan result

	failures int // consecutive; see awaitsRetry for how it limits the jobs
	// No job starts before retryAt or limitedUntil. A new plan resets only the former.
	retryAt, limitedUntil time.Time
	nextCheck             time.Time
}

func newWorker(t *controller.Term, cfg Config, row *state.Row) *worker {
	return &worker{Term: t, cfg: cfg, key: row.Key, uid: row.UID, entries: map[string]*entry{}, results: make(chan result, maxJobs)}
}

func (w *worker) run(ctx context.Context) {
	watch := w.Store.Changed(
		state.Selector{Kind: dnszone.KindName}, state.Selector{Kind: object.KindSite}, state.Selector{Kind: object.KindNode},
		state.Selector{Kind: object.KindRouter}, state.Selector{Kind: object.KindGatewayAddress},
		state.Selector{Kind: object.KindSecret, Namespace: ingress.SystemNamespace},
	)
	defer watch.Close()
	defer w.jobs.Wait()
	for ctx.Err() == nil {
		// Jobs start only after the status that lists their names is stored.
		err := w.sync(ctx)
		wake := time.Now().Add(firstRetry)
		if err == nil {
			wake = w.startJobs(ctx)
		} else if !controller.IsConflict(err) && ctx.Err() == nil {
			w.Log.Warn("cannot update the status of a DNS zone", "zone", w.key.Name, "err", err)
		}
		for waiting := true; waiting; {
			select {
			case r := <-w.results:
				if ctx.Err() != nil {
					return
				}

				w.finish(r)
				if err == nil {
					w.startJobs(ctx)
				}
				wake = earlier(wake, time.Now().Add(saveDelay))
			case <-ctx.Done():
				return
			case <-watch.C():
				waiting = false
			case <-time.After(time.Until(wake)):
				waiting = false
			}
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// sync plans the zone and stores its status.
func (w *worker) sync(ctx context.Context) error {
	row, ok := w.Store.Get(w.key)
	if !ok || row.UID != w.uid {
		return &state.ConflictError{} // Run is about to stop this worker
	}
	stored, err := object.Decode[dnszone.DNSZone](row)
	if err != nil {
		return err
	}
	w.adopt(stored)
	z := w.zone
	now := w.Now()
	if !z.Spec.Paused {
		// The plan depends on the quiet periods, which depend on the nodes.
		z.Status.Nodes = trackHealth(z.Status.Nodes, zones.Nodes(w.Store, z), now)
		plan := zones.NewPlan(w.Store, z, now)
		w.follow(plan)
		w.openProvider()
		z.Status.Names = w.names()
		trackRecords(z, plan, now)
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(w.entries)), func(e *entry) bool { return e.revision < z.Spec.Revision }) {
		z.Status.Revision = z.Spec.Revision
	}
	if z.Spec.Deleting && len(w.entries) == 0 {
		return w.deleteZone(ctx, row)
	}
	return w.save(ctx, row, stored)
}

// adopt takes the spec of the stored zone, and at first also its status.
func (w *worker) adopt(stored *dnszone.DNSZone) {
	z := *stored
	if w.zone == nil {
		for _, n := range z.Status.Names {
			w.entries[n.Name] = &entry{Name: n, revision: z.Status.Revision}
		}
		w.zone = &z
		return
	}
	z.Status = w.zone.Status
	requested := z.Spec.Revision != w.zone.Spec.Revision
	w.zone = &z
	if requested && !time.Now().Before(w.limitedUntil) {
		w.retryAll()
	}
}

// retryAll clears the zone's error, and ends the backoff of all names.
func (w *worker) retryAll() {
	w.recovered()
	for _, e := range w.entries {
		e.retryAt = time.Time{}
	}
}

// follow brings the entries in line with a plan. A change ends the backoff, so that one name that
// always fails does not delay the removal of a dead node from the others, whatever its error is.
func (w *worker) follow(plan *zones.Plan) {
	for name := range plan.Names {
		if w.entries[name] == nil {
			w.entries[name] = &entry{Name: dnszone.Name{Name: name}, revision: w.zone.Status.Revision, checkAt: time.Now().Add(checkInterval)}
		}
	}
	for name, e := range w.entries {
		switch want, planned := plan.Names[name]; {
		case !planned && e.goneSince.IsZero():
			e.goneSince = time.Now()
		case planned:
			if !reflect.DeepEqual(want, e.want) {
				w.retryAt = time.Time{}
				e.retryAt = time.Time{}
			}
			e.want = want
			e.goneSince = time.Time{}
		}
	}
}

// openProvider sets w.provider, or records why that is impossible.
func (w *worker) openProvider() {
	settings, err := zones.Config(w.Store, w.Sealer, w.zone)
	if err == nil && (w.provider == nil || !reflect.DeepEqual(settings, w.settings)) {
		if w.settings.Type != "" {
			w.retryAll()
		}
		w.settings = settings
		w.provider, err = w.cfg.Open(settings)
	}
	switch {
	case err != nil:
		w.provider = nil
		w.setError(err)
		w.zone.Status.Rejected = true
	case len(w.entries) == 0:
		w.recovered() // no job would clear the error
	}
}

// due returns when a name needs a job, and whether that job is only a routine check.
func (w *worker) due(e *entry) (at time.Time, routine bool) {
	gone := !e.goneSince.IsZero()
	switch {
	case e.revision < w.zone.Spec.Revision, e.Conflict == dnszone.Failed:
		return e.retryAt, false
	case gone:
		return later(e.goneSince.Add(deleteDelay), e.retryAt), false
	case e.Conflict == "" && !slices.Equal(e.want.Resolve(e.Addresses), e.Addresses):
		return e.retryAt, false
	}
	return later(later(e.checkAt, e.retryAt), w.nextCheck), true
}

// startJobs starts the jobs that are due, and returns when the worker has more to do.
func (w *worker) startJobs(ctx context.Context) (wake time.Time) {
	now := time.Now()
	wake = now.Add(checkInterval)
	for _, n := range w.zone.Status.Nodes {
		if left := n.QuietUntil.Sub(w.Now()); left > 0 {
			wake = earlier(wake, now.Add(left))
		}
	}
	if w.provider == nil || w.zone.Spec.Paused {
		return wake
	}
	// Names that have failed go last, and names that have records before new ones.
	entries := slices.SortedFunc(maps.Values(w.entries), func(a, b *entry) int {
		return cmp.Or(a.attempts-b.attempts, len(b.Addresses)-len(a.Addresses), cmp.Compare(a.Name.Name, b.Name.Name))
	})
	for _, checks := range []bool{false, true} {
		for _, e := range entries {
			at, routine := w.due(e)
			at = later(at, later(w.retryAt, w.limitedUntil))
			switch {
			case e.running || routine != checks:
			case at.After(now):
				wake = earlier(wake, at)
			case w.running == maxJobs || w.failures > 0 && w.awaitsRetry(e):
				return wake // the next result wakes the worker
			default:
				w.start(ctx, e)
				if routine {
					w.nextCheck = now.Add(checkSpacing)
				}
			}
		}
	}
	return wake
}

// awaitsRetry reports whether a name must wait for a running job while the provider fails. A name that
// has failed more often does not count, because its requests may be the only ones that hang.
func (w *worker) awaitsRetry(e *entry) bool {
	for _, other := range w.entries {
		if other.running && other.attempts <= e.attempts {
			return true
		}
	}
	return false
}

func (w *worker) start(ctx context.Context, e *entry) {
	spec := &w.zone.Spec
	j := &job{
		provider: w.provider, marker: zones.MarkerPrefix + w.cfg.ClusterID, name: e.Name.Name, want: e.want, ttl: spec.TTL.Duration,
		remove: !e.goneSince.IsZero(), takeOver: e.revision < spec.TakeOver, revision: spec.Revision, published: e.Addresses,
	}
	e.running = true
	w.running++
	w.jobs.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, jobTimeout)
		defer cancel()
		name, err := j.run(ctx)
		w.results <- result{j, name, err}
	})
}

// finish records the result of a job.
func (w *worker) finish(r result) {
	e := w.entries[r.job.name]
	now := time.Now()
	e.running = false
	w.running--
	if r.err != nil {
		if r.job.provider == w.provider { // otherwise the settings have been corrected meanwhile
			w.failed(e, r.err)
		}
		return
	}
	if !now.Before(w.limitedUntil) {
		w.recovered()
	}
	w.announce(&e.Name, &r.name)
	e.Name = r.name
	e.revision = r.job.revision
	e.retryAt = time.Time{}
	e.checkAt = now.Add(checkInterval)
	switch {
	case e.Conflict == dnszone.Failed:
		e.attempts++
		e.retryAt = now.Add(backoff(firstConflictCheck, rejectedRetry, e.attempts))
	case r.job.remove && !e.goneSince.IsZero():
		delete(w.entries, r.job.name)
	case e.Conflict != "":
		e.attempts++
		e.checkAt = now.Add(backoff(firstConflictCheck, checkInterval, e.attempts))
	default:
		e.attempts = 0
	}
}

// failed delays the next job for a name, and all other jobs too, because the error may be an outage
// of the provider.
func (w *worker) failed(e *entry, err error) {
	now := time.Now()
	if !now.Before(w.retryAt) { // jobs that failed together count once
		w.failures++
	}
	e.attempts++
	w.retryAt = now.Add(backoff(firstRetry, maxRetry, max(w.failures, 1)))
	e.retryAt = now.Add(backoff(firstRetry, maxRetry, e.attempts))
	w.setError(err)
	var limit *dnsprovider.RateLimitError
	switch {
	case errors.As(err, &limit):
		w.limitedUntil = later(w.retryAt, now.Add(min(limit.RetryAfter, maxRateLimit)))
	case errors.Is(err, dnsprovider.ErrUnauthorized), errors.Is(err, dnsprovider.ErrNoZone):
		w.zone.Status.Rejected = true
		w.retryAt = now.Add(rejectedRetry)
	}
	if e.Conflict == "" || e.Conflict == dnszone.Failed {
		e.Conflict = dnszone.Failed
		e.Detail = w.zone.Status.Error
	}
}

func (w *worker) setError(err error) {
	s := &w.zone.Status
	if s.Error == "" {
		s.FailingSince = controller.Stamp(w.Now())
		w.Log.Warn("requests to a DNS provider fail", "zone", w.key.Name, "err", err)
	}
	s.Error = delivery.Line(err.Error(), maxDetail)
	s.Rejected = false
}

// recovered clears the zone's error and its backoff.
func (w *worker) recovered() {
	s := &w.zone.Status
	s.Error = ""
	s.Rejected = false
	s.FailingSince = metav1.Time{}
	w.failures = 0
	w.retryAt = time.Time{}
}

// announce records an Event if the addresses of a name have changed.
func (w *worker) announce(before, after *dnszone.Name) {
	about := controller.AboutObject(w.zone)
	switch {
	case slices.Equal(before.Addresses, after.Addresses):
	case after.Conflict != "":
		w.Events.Eventf(about, corev1.EventTypeWarning, "RecordsLost", "%s no longer belongs to this cluster", after.Name)
	case len(after.Addresses) == 0:
		w.Events.Eventf(about, corev1.EventTypeNormal, "RecordsDeleted", "deleted the records of %s", after.Name)
	default:
		w.Events.Eventf(about, corev1.EventTypeNormal, "RecordsChanged", "%s points at %v", after.Name, after.Addresses)
	}
}
