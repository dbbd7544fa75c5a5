// Package image is the node's image store. It holds blobs, references and unpacked layers, imports
// images from archives and other nodes, and creates root filesystems. It uses containerd's content
// store, metadata store and overlay snapshotter as libraries, in a single namespace.
//
// The caller decides what a reference resolves to in the cluster, which node to fetch from, and
// when to collect garbage. The container driver mounts the filesystems that Mounts returns.
package image

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/containerd/containerd/v2/plugins/snapshots/overlay"
	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	bolt "go.etcd.io/bbolt"

	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	namespace   = "skein"
	snapshotter = "overlayfs"

	// unpackPrefix is the key prefix of snapshots that a layer is being unpacked into. Mounts
	// rejects keys with this prefix.
	unpackPrefix = "unpack/"

	lockTimeout = 10 * time.Second
)

// Options configures a Store.
type Options struct {
	// Dir is the store's directory, readable only by root. Only one Store may open it at a time,
	// and its filesystem must support overlayfs.
	Dir string
	// UnpackCommand starts a process that passes any additional arguments to UnpackMain.
	UnpackCommand []string
	Limits        Limits // zero fields take their defaults
	// Stall is how long a download may receive no data before it is canceled. The default is 30s.
	Stall time.Duration
	// BootID identifies the current boot of the host. It defaults to the kernel's boot ID.
	BootID string
	Logger *slog.Logger
}

// Store holds images. It is safe for concurrent use.
type Store struct {
	opt    Options
	log    *slog.Logger
	bridge *log.Entry

	bolt         *bolt.DB
	db           *metadata.DB
	content      content.Store
	images       images.Store
	leases       leases.Manager
	snapshots    snapshots.Snapshotter
	backend      snapshots.Snapshotter // wrapped by the snapshots field; closed by Close
	blobs        content.Store         // wrapped by the content field
	verification *verification         // nil unless the host crashed
	downloads    sync.Map              // digest to *download, for layers being downloaded
	trees        treeCache
	aside        string // see Rebuilt

	unpacked notify.Signal                        // wakes Maintain
	after    func(time.Duration) <-chan time.Time // time.After, except in tests

	blobStates blobStates
	forgetting sync.Mutex // makes the check and the deletion in forgetIfLost atomic

	locks     keyedMutex
	slots     chan struct{} // semaphore for concurrent unpacking
	backoff   time.Duration // delay before the first retry of a blob
	ingestSeq atomic.Uint64 // numbers the ingests whose digest is not known in advance

	gcRequested, gcCompleted atomic.Uint64 // see Collect
}

// Open opens the store in opt.Dir, creating it if necessary, and cleans up unfinished work of an
// earlier process.
func Open(opt Options) (_ *Store, err error) {
	if !filepath.IsAbs(opt.Dir) {
		return nil, fmt.Errorf("directory %q is not an absolute path", opt.Dir)
	}
	opt.Limits = opt.Limits.withDefaults()
	if opt.Stall == 0 {
		opt.Stall = 30 * time.Second
	}
	s := &Store{
		opt: opt, log: opt.Logger, bridge: Bridge(opt.Logger), slots: make(chan struct{}, 2), backoff: initialBackoff,
		unpacked: notify.New(), after: time.After,
	}
	for _, dir := range []string{opt.Dir, s.unpackDir()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if err := os.Chmod(opt.Dir, 0o700); err != nil {
		return nil, err
	}
	if strings.ContainsAny(opt.Dir, `,:\`) {
		return nil, fmt.Errorf("directory %q: overlayfs does not support commas, colons or backslashes in paths", opt.Dir)
	}
	if err := overlayutils.Supported(opt.Dir); err != nil {
		return nil, fmt.Errorf("overlayfs is not supported on %s: %w", opt.Dir, err)
	}
	s.blobs, err = local.NewStore(s.contentDir())
	if err != nil {
		return nil, fmt.Errorf("open content store: %w", err)
	}

	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	if err := s.openOrRebuild(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(s.context(context.Background()), time.Minute)
	defer cancel()
	if err := s.recover(ctx); err != nil {
		return nil, fmt.Errorf("clean up unfinished work: %w", err)
	}
	if err := s.markOpen(ctx); err != nil {
		return nil, fmt.Errorf("check for unclean shutdown: %w", err)
	}
	if err := s.removeExpiredAsides(); err != nil {
		s.log.Warn("cannot remove damaged image metadata", "err", err)
	}
	return s, nil
}

// openOrRebuild opens the databases, and rebuilds them if they are damaged.
func (s *Store) openOrRebuild() error {
	ctx := s.context(context.Background())
	damage := s.checkFiles()
	if damage == nil {
		damage = s.openDatabases(ctx)
	}
	if !errors.Is(damage, errDamaged) {
		return damage
	}

	if err := s.closeDatabases(); err != nil {
		return err
	}
	if err := s.rebuild(ctx, damage); err != nil {
		return fmt.Errorf("rebuild the image store after %w: %w", damage, err)
	}
	return nil
}

func (s *Store) openDatabases(ctx context.Context) error {
	db, err := bolt.Open(s.metaPath(), 0o600, &bolt.Options{Timeout: lockTimeout, NoStatistics: true})
	if err != nil {
		return fmt.Errorf("open image metadata in %s (is another agent using it?): %w", s.opt.Dir, err)
	}
	s.bolt = db

	s.backend, err = overlay.NewSnapshotter(s.snapshotDir(), overlay.AsynchronousRemove)
	if err != nil {
		return fmt.Errorf("open snapshotter: %w", err)
	}
	s.db = metadata.NewDB(s.bolt, s.blobs, map[string]snapshots.Snapshotter{snapshotter: s.backend})
	if err := s.db.Init(ctx); err != nil {
		return fmt.Errorf("initialize image metadata: %w", asDamage(s.metaPath(), err))
	}

	s.content = s.db.ContentStore()
	s.snapshots = s.db.Snapshotter(snapshotter)
	s.images = metadata.NewImageStore(s.db)
	s.leases = metadata.NewLeaseManager(s.db)
	return s.checkRecords(ctx)
}

// Close closes the store. No other call may be in progress or follow it.
func (s *Store) Close() error {
	var err error
	if s.bolt != nil { // otherwise another process may have the store open
		err = s.markClosed()
	}
	return errors.Join(err, s.closeDatabases())
}

func (s *Store) closeDatabases() error {
	var errs []error
	if s.backend != nil {
		errs = append(errs, s.backend.Close())
	}
	if s.bolt != nil {
		errs = append(errs, s.bolt.Close())
	}
	return errors.Join(errs...)
}

func (s *Store) contentDir() string { return filepath.Join(s.opt.Dir, "content") }

func (s *Store) unpackDir() string { return filepath.Join(s.opt.Dir, "unpack") }

// recover deletes the leases and partly unpacked layers that an earlier process left behind.
func (s *Store) recover(ctx context.Context) error {
	stale, err := s.leases.List(ctx)
	if err != nil {
		return err
	}
	for _, l := range stale {
		if err := s.leases.Delete(ctx, l); err != nil {
			return err
		}
	}
	var broken []string
	err = s.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if strings.HasPrefix(info.Name, unpackPrefix) {
			broken = append(broken, info.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range broken {
		if err := s.snapshots.Remove(ctx, key); err != nil {
			return err
		}
	}
	if len(stale)+len(broken) > 0 {
		if _, err := s.db.GarbageCollect(ctx); err != nil {
			return err
		}
	}
	return s.removeOrphanDirs(ctx)
}

// removeOrphanDirs deletes snapshot directories whose record was never written. Such a directory
// would collide with the next snapshot, because that snapshot gets the same number.
func (s *Store) removeOrphanDirs(ctx context.Context) error {
	c, ok := s.backend.(snapshots.Cleaner)
	if !ok {
		return nil
	}
	err := c.Cleanup(ctx)
	if !errdefs.IsNotFound(err) {
		return err
	}
	// The snapshotter has never written a record, so every directory is an orphan.
	all, err := filepath.Glob(filepath.Join(s.opt.Dir, "snapshots", "snapshots", "*"))
	for _, dir := range all {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// context returns ctx with the namespace and logger that containerd's packages expect.
func (s *Store) context(ctx context.Context) context.Context {
	return log.WithLogger(namespaces.WithNamespace(ctx, namespace), s.bridge)
}
