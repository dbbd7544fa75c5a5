package dockerguard

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/signals/notify"
)

// shutdownTime is how long a daemon that has ended its stream gets no new connection. It is probably
// stopping, and systemd would start it again to serve that connection.
const shutdownTime = 5 * time.Minute

// A loop is the state of Guard.Run.
type loop struct {
	*Guard
	owners  map[string]dockerproject.Owner    // of all records, by namespace
	guarded map[string]*dockerproject.Project // by namespace

	events   chan dockerengine.Event
	stream   *stream // nil without a connection
	mustRead bool    // the engine's files

	bootAddresses []netip.Addr // nil until they have been written

	lostPID int // of the daemon whose stream has ended last
	lostAt  time.Time
}

// A stream is the subscription to one daemon's events.
type stream struct {
	engine *dockerengine.Client
	pid    int
	cancel func()
	done   chan struct{}
	// listed is closed once the daemon has listed the containers, and so is known to respond.
	listed chan struct{}
	// restore is signaled when the engine may lack a network.
	restore notify.Signal
	// replace is signaled when the inert containers may need a change.
	replace notify.Signal
}

// ended returns a channel that is closed when the stream has ended. s may be nil.
func (s *stream) ended() <-chan struct{} {
	if s == nil {
		return nil
	}
	return s.done
}

// client returns the client of a daemon that has responded, or nil. s may be nil.
func (s *stream) client() *dockerengine.Client {
	if s == nil {
		return nil
	}
	select {
	case <-s.listed:
		return s.engine
	default:
		return nil
	}
}

// readRecords applies a change of the records.
func (l *loop) readRecords() {
	projects, err := object.DockerProjects(l.cfg.Replica.Store())
	if err != nil {
		l.log.Error("cannot decode the records of moved projects", "err", err)
		return
	}

	owners := map[string]dockerproject.Owner{}
	guarded := map[string]*dockerproject.Project{}
	grown := false
	for _, p := range projects {
		owners[p.Namespace] = p.Phase.Owner()
		if l.guards(p) {
			guarded[p.Namespace] = p
			grown = grown || l.guarded[p.Namespace] == nil
		}
	}

	for _, namespace := range slices.Concat(slices.Collect(maps.Keys(owners)), slices.Collect(maps.Keys(l.owners))) {
		owner, exists := owners[namespace]
		before, existed := l.owners[namespace]
		if owner != before || exists != existed {
			l.cfg.Wake(namespace)
		}
	}
	l.owners = owners
	l.guarded = guarded
	l.dropUnguarded(guarded)
	l.reportC.Notify() // a record may have a failure from an earlier agent
	l.jobsC.Notify()

	l.mustRead = true
	if grown {
		l.disconnect() // a new stream begins with a list
	}
	if l.cfg.Host != nil {
		l.readNetworks()
	}
}

// isIdle reports whether the guard has no use for the engine. Only the loop writes l.networks.
func (l *loop) isIdle() bool {
	hasInert := l.cfg.Host != nil && len(l.cfg.Originals.Namespaces()) > 0
	return len(l.guarded) == 0 && len(l.networks) == 0 && !hasInert
}

// sync connects to a daemon that runs, and reads the engine's files if necessary. It returns the delay
// until the next sync, or 0 if none is needed.
func (l *loop) sync(ctx context.Context) time.Duration {
	if l.isIdle() {
		l.disconnect()
		return 0
	}

	pid := l.cfg.Host.DaemonPID()
	isStopping := pid == l.lostPID && time.Since(l.lostAt) < shutdownTime
	if l.stream == nil && pid != 0 && !isStopping {
		l.connect(ctx, pid)
	}

	// Without a daemon, no container starts, so the files need not be polled.
	failing := l.hasFailures()
	isUnwatched := pid != 0 && l.stream == nil
	if l.mustRead || isUnwatched || failing {
		l.sweep(ctx)
	}

	if l.stream != nil {
		l.stream.replace.Notify()
	}
	if l.stream.client() == nil || failing {
		return pollInterval
	}
	return resync
}

// sweep enforces the records on the containers in the engine's files.
func (l *loop) sweep(ctx context.Context) {
	l.mustRead = false
	byRoot := map[string]map[string][]container{}
	for _, p := range l.guarded {
		if byRoot[p.EngineRoot] == nil {
			byRoot[p.EngineRoot] = l.stored(p.EngineRoot)
		}
		l.enforce(ctx, l.stream.client(), p, byRoot[p.EngineRoot][p.Name])
	}
}

func (l *loop) connect(ctx context.Context, pid int) {
	streamCtx, cancel := context.WithCancel(ctx)
	s := &stream{engine: l.cfg.Host.Connect(), pid: pid, cancel: cancel, done: make(chan struct{}), listed: make(chan struct{}), restore: notify.New(), replace: notify.New()}
	l.stream = s

	since := l.cfg.Now() // precedes the list, so that no start is missed
	l.workers.Go(func() {
		defer close(s.done)
		defer s.engine.Close()
		defer cancel()
		l.follow(streamCtx, s.engine, since)
	})

	projects := slices.Collect(maps.Values(l.guarded))
	l.workers.Go(func() { l.list(ctx, streamCtx, s, projects) })
	l.workers.Go(func() { l.restoreNetworks(streamCtx, s.engine, s.restore) })
	l.workers.Go(func() { l.keepInert(streamCtx, s.engine, s.replace) })
}

// follow forwards the daemon's events until the stream ends.
func (l *loop) follow(ctx context.Context, engine *dockerengine.Client, since time.Time) {
	for event, err := range engine.Events(ctx, since, "create", "start", "update", "destroy") {
		if err != nil {
			l.log.Debug("the stream of Docker's events has ended", "err", err)
			return
		}

		select {
		case l.events <- event:
		case <-ctx.Done():
			return
		}
	}
}

// list enforces the records on the containers that the daemon lists. A daemon that is starting responds
// only once it has started its containers, so list waits for as long as the stream lasts.
func (l *loop) list(ctx, streamCtx context.Context, s *stream, projects []*dockerproject.Project) {
	for _, p := range projects {
		containers, err := s.engine.ProjectContainers(streamCtx, p.Name)
		if err != nil {
			if streamCtx.Err() == nil {
				l.log.Warn("cannot list Docker's containers", "project", p.Name, "err", err)
			}
			s.cancel()
			return
		}

		for _, c := range containers {
			l.act(ctx, s.engine, p, newContainer(c))
		}
	}
	close(s.listed)
	l.sweepC.Notify()
}

func (l *loop) disconnect() {
	if l.stream != nil {
		l.stream.cancel()
		l.stream = nil
	}
}

func (l *loop) lostStream() {
	l.lostPID = l.stream.pid
	l.lostAt = time.Now()
	l.mustRead = true
	l.disconnect()
}

// handle inspects the container of an event, if that is of a guarded project, or restores a deleted network.
func (l *loop) handle(ctx context.Context, event dockerengine.Event) {
	if l.stream == nil {
		return
	}
	if event.Action == "destroy" {
		if event.Type == "network" {
			l.stream.restore.Notify()
		}
		return
	}

	engine := l.stream.engine
	for _, p := range l.guarded {
		if dockerengine.ProjectOfLabels(event.Actor.Attributes) != p.Name {
			continue
		}

		l.mustRead = true // the daemon may be slow to respond
		l.workers.Go(func() {
			limited, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			if c, err := engine.Container(limited, event.Actor.ID); err == nil { // otherwise the files show it
				l.act(ctx, engine, p, newContainer(c))
			}
		})
	}
}
