package agenttest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A watchState is one user's view of the Deployments, built only from watch events.
type watchState struct {
	mu       sync.Mutex
	versions map[string]uint64 // by namespace/name
	synced   bool              // the current stream has sent its initial snapshot
}

func newWatchState() *watchState { return &watchState{versions: map[string]uint64{}} }

// snapshot returns the versions and whether they are complete.
func (w *watchState) snapshot() (map[string]uint64, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.versions), w.synced
}

// apply applies one watch message. Versions must not decrease within a stream.
func (w *watchState) apply(msg *skeinv1.WatchResponse) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if msg.GetReset_() {
		clear(w.versions)
		w.synced = false
	}
	if doc := msg.GetDocument(); len(doc) > 0 {
		var d struct {
			Metadata struct{ Namespace, Name, ResourceVersion string }
		}
		if err := json.Unmarshal(doc, &d); err != nil {
			return err
		}
		version, err := strconv.ParseUint(d.Metadata.ResourceVersion, 10, 64)
		if err != nil {
			return err
		}
		key := d.Metadata.Namespace + "/" + d.Metadata.Name
		if last := w.versions[key]; version < last {
			return fmt.Errorf("%s has version %d after version %d", key, version, last)
		}
		w.versions[key] = version
	}
	for _, key := range msg.GetDeleted() {
		delete(w.versions, key)
	}
	w.synced = w.synced || msg.GetSynced()
	return nil
}

func (w *watchState) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.synced = false
	clear(w.versions)
}

// watch watches the Deployments, reconnecting to a random node whenever the stream ends.
func (u *users) watch(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		m := u.cluster.machines[random.IntN(len(u.cluster.machines))]
		if err := u.watchOnce(ctx, number, m); err != nil && ctx.Err() == nil {
			u.cluster.trace.add("user", "%d watch at %s ended: %v", number, m.Name, err)
		}
		pause := time.NewTimer(300 * time.Millisecond)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
		}
	}
}

func (u *users) watchOnce(ctx context.Context, number int, m *Machine) error {
	p := u.cluster.newClient(number, m)
	defer p.close()
	defer u.watched.reset()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.Watch(ctx, &skeinv1.GetRequest{Kind: "deployment", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	for {
		msg, err := stream.Receive()
		if err != nil {
			return err
		}
		if err := u.watched.apply(msg); err != nil {
			u.cluster.fail("watch at %s: %v", m.Name, err)
		}
	}
}
