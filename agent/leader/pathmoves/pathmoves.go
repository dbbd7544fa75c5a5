// Package pathmoves runs the moves of a project's host paths into mirrored volumes, and back. The API
// checks a request and stores its move. See agent/object/placement/DESIGN.md.
package pathmoves

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Config configures a Controller.
type Config struct {
	Consensus Consensus
	API       API
	Volumes   Volumes
	Now       func() time.Time
	Logger    *slog.Logger
}

// Consensus reads and writes the cluster's state.
type Consensus interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
}

// Volumes starts the moves and conversions of claims.
type Volumes interface {
	MoveVolume(ctx context.Context, claim state.Key, to string) (string, error)
	ConvertVolume(ctx context.Context, claim state.Key, to storage.Conversion) error
}

// A Step is the work on one path in one phase of a move.
type Step struct {
	*skeinv1.PathStep
	Node   string // has the path
	Volume inplace.Volume
}

// Progress describes the copy of a path.
type Progress struct {
	Read, Total int64 // bytes, in the present pass
	CaughtUp    bool  // little is left to copy
}

// API reaches the files on the nodes and the write path. The server in agent/api/pathmoves implements it.
type API interface {
	// CopyIn creates the claim that manifest describes from the files of a path. It returns only in the
	// phase Copying, or with an error. nodeFailed means that the node itself has reported that error.
	CopyIn(ctx context.Context, step Step, manifest []byte, progress func(Progress)) (notes []string, nodeFailed bool, err error)
	// Upload stores the files of a path in a Secret.
	Upload(ctx context.Context, project *placement.ProjectPlacement, u inplace.Upload) error
	// CopyBack copies the files of a claim to a directory beside their path.
	CopyBack(ctx context.Context, step Step, progress func(read, total int64)) error
	// Settle puts a copy in its place, or undoes the steps of a canceled move.
	Settle(ctx context.Context, step Step) (notes []string, err error)

	// DeleteObject deletes an object as the cluster.
	DeleteObject(ctx context.Context, key state.Key) error
	// VolumeOf returns the volume of a claim, or nil.
	VolumeOf(namespace, claim string) *corev1.PersistentVolume

	// IsUnavailable reports whether err means that a node did not respond.
	IsUnavailable(err error) bool
	// ErrorText and ErrorWithHint describe an error for users.
	ErrorText(ctx context.Context, err error) string
	ErrorWithHint(ctx context.Context, err error) error
}

// An Activity is what a move is doing at the moment.
type Activity struct{ Summary, Transfer string }

// A Controller runs the moves during one term.
type Controller struct {
	cfg      Config
	activity sync.Map // the Activity of each running move, by namespace
}

// New returns a Controller.
func New(cfg Config) *Controller { return &Controller{cfg: cfg} }

// Activity returns what the move in a namespace is doing, if it has begun.
func (c *Controller) Activity(namespace string) (_ Activity, ok bool) {
	value, _ := c.activity.Load(namespace)
	activity, ok := value.(Activity)
	return activity, ok
}

// Run runs the moves until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	rows := c.cfg.Consensus.Store()
	watch := rows.Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer watch.Close()

	var workers sync.WaitGroup
	defer workers.Wait()
	running := map[string]bool{}
	ended := make(chan string)

	for {
		for _, row := range rows.List(object.KindProjectPlacement, "", "") {
			namespace := row.Key.Namespace
			if running[namespace] || c.moving(namespace) == nil {
				continue
			}

			running[namespace] = true
			workers.Go(func() {
				c.drive(ctx, namespace)
				select {
				case ended <- namespace:
				case <-ctx.Done():
				}
			})
		}

		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case namespace := <-ended:
			delete(running, namespace)
		}
	}
}

// moving returns the placement of a namespace if it has an active move.
func (c *Controller) moving(namespace string) *placement.ProjectPlacement {
	p, _ := object.PlacementOf(c.cfg.Consensus.Store(), namespace) // admission reports errors
	if p == nil || !p.Status.Move.Active() {
		return nil
	}
	return p
}

// drive takes the steps of a namespace's move until it has ended.
func (c *Controller) drive(ctx context.Context, namespace string) {
	defer c.activity.Delete(namespace)

	for p := c.moving(namespace); p != nil && ctx.Err() == nil; p = c.moving(namespace) {
		r := &run{Controller: c, project: p, move: p.Status.Move}
		err := r.step(ctx)
		if err == nil || errors.Is(err, errSuperseded) || ctx.Err() != nil {
			continue
		}

		r.report("waiting: "+c.errorText(ctx, err), "")
		c.cfg.Logger.Debug("cannot continue the move of a host path", "namespace", namespace, "phase", r.move.Phase, "err", err)
		select {
		case <-ctx.Done():
		case <-time.After(retryInterval):
		}
	}
}
