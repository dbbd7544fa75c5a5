package directories

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// syncInterval is how often all projects are read, and all nodes with directories are called.
	syncInterval = 5 * time.Minute
	// busyInterval is the delay until a node is called again that is working or has not responded.
	busyInterval = 10 * time.Second
	// syncPause separates two rounds, because a release changes its History many times.
	syncPause   = time.Second
	syncTimeout = 10 * time.Second
)

// A syncer sends each node what it should store, and records what the node has.
type syncer struct {
	*Controller
	projects map[string]*surveyed                       // by namespace
	settled  map[string]*skeinv1.SyncDirectoriesRequest // by node, the last one that needs no repetition
	nextFull time.Time
}

// surveyed has the directories of a project at one version of its History.
type surveyed struct {
	version uint64
	members []directory.Member
	sets    map[string]*skeinv1.DirectorySet
}

func newSyncer(c *Controller) *syncer {
	return &syncer{Controller: c, projects: map[string]*surveyed{}, settled: map[string]*skeinv1.SyncDirectoriesRequest{}}
}

func (y *syncer) run(ctx context.Context) error {
	watch := y.term.Store.Changed(state.Selector{Kind: release.KindHistory}, state.Selector{Kind: directory.Kind}, state.Selector{Kind: object.KindKeyring})
	defer watch.Close()

	for ctx.Err() == nil {
		delay, err := y.round(ctx)
		if err != nil && ctx.Err() == nil {
			y.term.Log.Warn("failed to sync the snapshots of directories", "err", err)
			delay = busyInterval
		}

		sleep(ctx, syncPause, nil)
		sleep(ctx, delay, watch.C())
	}
	return nil
}

// round calls the nodes that are due, and returns the delay until the next round.
func (y *syncer) round(ctx context.Context) (time.Duration, error) {
	if !y.Enabled() {
		return syncInterval, nil
	}
	if time.Now().After(y.nextFull) {
		y.nextFull = time.Now().Add(syncInterval)
		clear(y.projects)
		maps.DeleteFunc(y.settled, func(_ string, req *skeinv1.SyncDirectoriesRequest) bool { return proto.Size(req) > 0 })
	}

	if err := y.survey(); err != nil {
		return 0, err
	}
	states, err := y.readStates()
	if err != nil {
		return 0, err
	}

	requests := y.requests(states)
	responses := y.call(ctx, requests)
	for _, namespace := range slices.Sorted(maps.Keys(states)) {
		if err := y.recordReports(ctx, states[namespace], requests, responses); err != nil {
			clear(y.settled)
			return 0, err
		}
	}

	maps.DeleteFunc(y.settled, func(node string, _ *skeinv1.SyncDirectoriesRequest) bool { return requests[node] == nil })
	if len(y.settled) < len(requests) {
		return busyInterval, nil
	}
	return time.Until(y.nextFull), nil
}

// survey updates y.projects.
func (y *syncer) survey() error {
	current := map[string]*surveyed{}
	for _, row := range y.term.Store.List(release.KindHistory, "", "") {
		namespace := row.Key.Namespace
		if row.Key.Name != release.ProjectHistory || y.term.Cache.IsTerminating(namespace) {
			continue
		}
		if known := y.projects[namespace]; known != nil && known.version == row.Version {
			current[namespace] = known
			continue
		}

		p, err := readProject(y.term.Store, namespace)
		if err != nil {
			return err
		}
		members := p.members(Writable(y.term.Store, namespace, p.workloads...))
		current[namespace] = &surveyed{version: row.Version, members: members, sets: p.sets(members)}
	}

	y.projects = current
	return nil
}

// readStates returns the State of each namespace that has one, or whose project has directories.
func (y *syncer) readStates() (map[string]*directory.State, error) {
	var namespaces []string
	for _, row := range y.term.Store.List(directory.Kind, "", "") {
		namespaces = append(namespaces, row.Key.Namespace)
	}
	for namespace, p := range y.projects {
		if len(p.sets) > 0 {
			namespaces = append(namespaces, namespace)
		}
	}

	states := map[string]*directory.State{}
	for _, namespace := range namespaces {
		s, err := object.DirectoriesOf(y.term.Store, namespace)
		if err != nil {
			return nil, err
		}
		states[namespace] = s
	}
	return states, nil
}

// requests returns the request for each node of the cluster.
func (y *syncer) requests(states map[string]*directory.State) map[string]*skeinv1.SyncDirectoriesRequest {
	requests := map[string]*skeinv1.SyncDirectoriesRequest{}
	for _, row := range y.term.Store.List(object.KindNode, "", "") {
		req := &skeinv1.SyncDirectoriesRequest{}
		for _, namespace := range slices.Sorted(maps.Keys(states)) {
			addState(req, row.Key.Name, states[namespace])
			if p := y.projects[namespace]; p != nil && p.sets[row.Key.Name] != nil {
				req.Bases = append(req.Bases, p.sets[row.Key.Name])
			}
		}
		requests[row.Key.Name] = req
	}
	return requests
}

func addState(req *skeinv1.SyncDirectoriesRequest, node string, s *directory.State) {
	for _, snapshot := range s.Snapshots {
		switch {
		case !slices.Contains(snapshot.Nodes, node):
		case snapshot.Phase == storage.SnapshotDeleted:
			req.Delete = append(req.Delete, snapshot.ID)
		default:
			req.Keep = append(req.Keep, snapshot.ID)
			if snapshot.KeptByUser() {
				req.Pinned = append(req.Pinned, snapshot.ID)
			}
		}
	}
	for r := s.Revert; r != nil; r = r.Replaced {
		req.Reverts = append(req.Reverts, r.Request)
	}
	if last := s.LastRevert; last != nil && last.Problem != "" && !slices.Contains(req.GetReverts(), last.Request) {
		req.FailedReverts = append(req.FailedReverts, last.Request)
	}
}

// call sends the requests that have changed or need a repetition, and returns the responses.
func (y *syncer) call(ctx context.Context, requests map[string]*skeinv1.SyncDirectoriesRequest) map[string]*skeinv1.SyncDirectoriesResponse {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()

	var (
		calls     sync.WaitGroup
		mu        sync.Mutex
		responses = map[string]*skeinv1.SyncDirectoriesResponse{}
	)
	for node, req := range requests {
		if sent := y.settled[node]; sent != nil && proto.Equal(sent, req) {
			continue
		}
		delete(y.settled, node)

		calls.Go(func() {
			res, err := y.api.Node(node).Sync(ctx, req)
			if err != nil { // status reports a node that is down
				y.term.Log.Debug("cannot sync the snapshots of directories", "node", node, "err", err)
				return
			}

			mu.Lock()
			defer mu.Unlock()
			responses[node] = res
		})
	}
	calls.Wait()

	for node, res := range responses {
		if !res.GetBusy() {
			y.settled[node] = requests[node]
		}
	}
	return responses
}

// recordReports stores what the responses show about a namespace. asked is its State as of the requests.
func (y *syncer) recordReports(
	ctx context.Context, asked *directory.State, requests map[string]*skeinv1.SyncDirectoriesRequest, responses map[string]*skeinv1.SyncDirectoriesResponse,
) error {
	if y.term.Cache.IsTerminating(asked.Namespace) {
		return nil
	}

	var losses []string
	err := y.update(ctx, asked.Namespace, func(s *directory.State) error {
		losses = nil
		for i := range s.Snapshots {
			snapshot := &s.Snapshots[i]
			for _, node := range slices.Clone(snapshot.Nodes) {
				losses = append(losses, recordStored(snapshot, node, requests[node], responses[node], y.now())...)
			}
		}

		s.Unsaved = y.unsaved(s, responses)
		expire(s, y.now())
		return nil
	})
	if err != nil {
		return err
	}

	for _, text := range losses {
		y.event(asked.Namespace, corev1.EventTypeWarning, "SnapshotLost", text)
	}
	return nil
}

// recordStored updates a snapshot with what one of its nodes has, and describes the losses. req is nil if the
// node has left the cluster, and res if it has not responded.
func recordStored(
	snapshot *directory.Snapshot, node string, req *skeinv1.SyncDirectoriesRequest, res *skeinv1.SyncDirectoriesResponse, now time.Time,
) (losses []string) {
	var stored *skeinv1.StoredDirectorySnapshot
	for _, candidate := range res.GetSnapshots() {
		if candidate.GetId() == snapshot.ID {
			stored = candidate
		}
	}

	cause := cmp.Or(stored.GetLoss(), "node "+node+" no longer has it")
	wasAsked := slices.Contains(req.GetKeep(), snapshot.ID) || slices.Contains(req.GetDelete(), snapshot.ID)
	switch {
	case req == nil:
		cause = "node " + node + " has left the cluster"
	case res == nil || !wasAsked: // it may be newer than the response
		return nil
	}

	if snapshot.Phase == storage.SnapshotDeleted && len(stored.GetDirectories()) == 0 {
		snapshot.Nodes = slices.DeleteFunc(snapshot.Nodes, func(other string) bool { return other == node })
	}
	for i := range snapshot.Members {
		m := &snapshot.Members[i]
		if m.Node == node && m.Problem == "" && !slices.Contains(stored.GetDirectories(), m.Name) {
			m.Problem = "its snapshot was lost: " + cause
			m.Lost = now
			losses = append(losses, "snapshot "+snapshot.Name+" of "+m.Label+" was lost: "+cause)
		}
	}
	return losses
}

// unsaved returns the next value of State.Unsaved. A directory keeps its problem until its node reports on it.
func (y *syncer) unsaved(s *directory.State, responses map[string]*skeinv1.SyncDirectoriesResponse) (unsaved []directory.Member) {
	p := y.projects[s.Namespace]
	if p == nil {
		return nil
	}

	for _, m := range p.members {
		for _, old := range s.Unsaved {
			if m.Problem == "" && old.Name == m.Name && old.Node == m.Node && m.Node != "" {
				m = old
			}
		}

		members := []directory.Member{m}
		for _, bases := range responses[m.Node].GetBases() {
			if bases.GetNamespace() == s.Namespace {
				withResults(members, m.Node, bases.GetDirectories())
			}
		}
		m = members[0]
		if m.Problem != "" {
			m.Bytes = 0
			m.Problem = strings.ToValidUTF8(m.Problem, "?")
			unsaved = append(unsaved, m)
		}
	}
	return unsaved
}
