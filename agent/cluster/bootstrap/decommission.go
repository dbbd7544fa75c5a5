package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/runtime/container"
)

// removedFile marks the data directory of a node that was removed from the cluster. The node's key
// is revoked permanently, so the marker stays until the data is deleted.
const removedFile = "removed"

// RemovedError reports that this node was removed from its cluster and no longer runs Pods.
type RemovedError struct{ Node string }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("node %s was removed from its cluster and no longer runs Pods", e.Node)
}

// Hint returns the suggested fix.
func (e *RemovedError) Hint() string {
	return `run "skeind cleanup --yes" to reset this host so that it can join again`
}

// Removed reports whether the node in dataDir was removed from its cluster.
func Removed(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, removedFile))
	return err == nil
}

// MarkRemoved records that the leader reported this node as removed. It returns a RemovedError,
// which makes the agent exit without being restarted.
func MarkRemoved(dataDir, node, by string, log *slog.Logger) error {
	f, err := os.OpenFile(filepath.Join(dataDir, removedFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(f.Sync(), f.Close(), consensus.SyncDirs(dataDir))
	}
	if err != nil {
		log.Error("cannot record node removal", "err", err)
	}
	log.Warn("node was removed from the cluster, stopping Pods and agent", "node", node, "by", by)
	return &RemovedError{Node: node}
}

const (
	removeGracePeriod = 10 * time.Second // between SIGTERM and SIGKILL
	removeTimeout     = 30 * time.Second // for all Pods together
	removeConcurrency = 16               // containers removed in parallel
)

// Driver is a container driver. Run monitors the containers until ctx is done.
type Driver interface {
	container.Driver
	Run(ctx context.Context) error
}

// VolumeStore manages the Pod volumes of one node. Close discards everything held in memory.
type VolumeStore interface {
	Pods() ([]string, error)
	Remove(pod string) error
	Close() error
}

// RemovePods stops and deletes all Pods on this node. It is called after the node was removed from
// the cluster.
func RemovePods(ctx context.Context, driver Driver) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	watch, stop := context.WithCancel(ctx)
	var monitor errgroup.Group
	monitor.Go(func() error { return driver.Run(watch) })
	err := removeAllPods(ctx, driver)
	stop()
	return errors.Join(err, monitor.Wait())
}

func removeAllPods(ctx context.Context, driver Driver) error {
	list, err := driver.List(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}
	var group errgroup.Group
	group.SetLimit(removeConcurrency)
	containerErrs := make([]error, len(list))
	for i, s := range list {
		group.Go(func() error {
			if s.State == container.Running {
				containerErrs[i] = ignoreNotFound(driver.Stop(ctx, s.ID, removeGracePeriod))
			}
			if containerErrs[i] == nil {
				containerErrs[i] = ignoreNotFound(driver.Remove(ctx, s.ID))
			}
			return nil
		})
	}
	_ = group.Wait() // errors are collected in containerErrs
	sandboxes, err := driver.Sandboxes(ctx)
	errs := append(slices.Clip(containerErrs), err)
	for _, s := range sandboxes {
		errs = append(errs, ignoreNotFound(driver.RemoveSandbox(ctx, s.Pod)))
	}
	return errors.Join(errs...)
}

func ignoreNotFound(err error) error {
	if errors.Is(err, container.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// RemoveVolumes deletes all Pod volumes and discards cached Secrets.
func RemoveVolumes(volumes VolumeStore) error {
	pods, err := volumes.Pods()
	errs := []error{err}
	for _, pod := range pods {
		errs = append(errs, volumes.Remove(pod))
	}
	return errors.Join(append(errs, volumes.Close())...)
}
