// Package directories has the nodes take snapshots of host paths and directory volumes, and revert to
// them. It keeps the record in each namespace's directory.State. See DESIGN.md.
package directories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ErrUnreachable is wrapped by the error of a call to a node that has not responded.
var ErrUnreachable = errors.New("is not responding")

// A Node stores the snapshots of its directories. See DirectorySnapshotPeerService for the methods. The text
// of their errors is meant for users.
type Node interface {
	Sync(context.Context, *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error)
	// Take calls await at each step of a joint snapshot. await returns when its context ends.
	Take(ctx context.Context, start *skeinv1.DirectorySnapshotStart, await func(context.Context, skeinv1.CaptureStep) error) (*skeinv1.TakenDirectories, error)
	PlanRevert(context.Context, *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error)
	PrepareRevert(context.Context, *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error)
	Revert(context.Context, *skeinv1.DirectoryRevertRequest) error
	List(context.Context, *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error)
	Read(ctx context.Context, path *skeinv1.DirectorySnapshotPath, archive io.Writer) (notices []string, err error)
}

// API reaches the nodes and the write path. The server in agent/api/directories implements it.
type API interface {
	// Supported reports whether the hosts can store snapshots. Simulated ones may not.
	Supported() bool
	Node(name string) Node
	// StopPod deletes a Pod as the cluster.
	StopPod(ctx context.Context, key state.Key) error
}

// A Controller manages the snapshots of directories during one term. It is safe for concurrent use.
type Controller struct {
	term       *controller.Term
	api        API
	generation func() uint64

	records keylock.Set // by namespace, held while its State is changed
	work    keylock.Set // by namespace, held while its directories are read or written
}

// New returns a Controller. If api is nil, directories get no snapshots. generation returns how often the
// cluster has been recovered from an older Raft log, and may be nil.
func New(term *controller.Term, api API, generation func() uint64) *Controller {
	if generation == nil {
		generation = func() uint64 { return 0 }
	}
	return &Controller{term: term, api: api, generation: generation}
}

// Enabled reports whether all nodes can take snapshots of directories.
func (c *Controller) Enabled() bool {
	return c.api != nil && c.api.Supported() && c.term.Format() >= directory.Format
}

// Run keeps the nodes' stores in line with the records, and runs the reverts, until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	if c.api == nil || !c.api.Supported() {
		return nil
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return newSyncer(c).run(ctx) })
	group.Go(func() error { return c.runReverts(ctx) })
	return group.Wait()
}

func (c *Controller) now() time.Time { return c.term.Now().UTC().Truncate(time.Millisecond) }

// update calls change with a copy of a namespace's State, and stores the result if that differs.
func (c *Controller) update(ctx context.Context, namespace string, change func(*directory.State) error) error {
	unlock, err := c.records.Lock(ctx, []string{namespace})
	if err != nil {
		return err
	}
	defer unlock()

	return c.term.Step(ctx, object.DirectoryStateKey(namespace), func(ctx context.Context, _ state.Key) (time.Duration, error) {
		before, err := object.DirectoriesOf(c.term.Store, namespace)
		if err != nil {
			return 0, err
		}
		next, err := object.DirectoriesOf(c.term.Store, namespace)
		if err != nil {
			return 0, err
		}

		if err := change(next); err != nil || reflect.DeepEqual(before, next) {
			return 0, err
		}
		return 0, c.commit(ctx, next)
	})
}

func (c *Controller) commit(ctx context.Context, s *directory.State) error {
	var ops []*logv1.Op
	if s.UID == "" {
		namespace, exists := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: s.Namespace})
		if !exists || c.term.Cache.IsTerminating(s.Namespace) {
			return refuse("", "namespace %q is being deleted", s.Namespace)
		}
		ops = append(ops, object.Check(namespace.Key, namespace.Version))
		s.UID = types.UID(c.term.UID())
		s.CreationTimestamp = controller.Stamp(c.term.Now())
	}

	op, err := object.Put(s, object.Version(s))
	if err != nil {
		return err
	}
	_, err = c.term.Commit(ctx, append(ops, op))
	return err
}

// event records an Event about a namespace.
func (c *Controller) event(namespace, eventType, reason, text string) {
	if row, exists := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: namespace}); exists {
		about := controller.Subject{Kind: object.KindNamespace, ApiVersion: "v1", Namespace: namespace, Name: namespace, Uid: row.UID}
		c.term.Events.Add(controller.NewEvent(about, eventType, reason, text))
	}
}

// refuse returns the error for a request that cannot be carried out. hint may be empty.
func refuse(hint, format string, args ...any) error {
	return &store.Error{Reason: store.Refused, Hint: hint, Message: fmt.Sprintf(format, args...) + "; nothing was changed"}
}

// sleep waits for a duration, or until wake receives. wake may be nil.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-wake:
	}
}
