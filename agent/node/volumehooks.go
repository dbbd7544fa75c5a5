package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container"
)

// Containers keep running when the agent crashes. If the agent crashed between a before-copy and an
// after-copy hook, the application would stay locked. To prevent that, a marker file exists from
// the first hook until the second, and a restarted agent runs the after-copy hook for each marker
// that it finds.

const (
	// afterCopySuffix follows the Pod's UID in the name of its marker.
	afterCopySuffix = ".after-copy"
	// resumeTimeout is how long a new agent waits for the container that must run the hook.
	resumeTimeout = time.Minute
)

func (r *records) marker(uid types.UID) string {
	return filepath.Join(r.dir, string(uid)+afterCopySuffix)
}

// markAfterCopy creates the markers of the Pods that have an after-copy hook. It only logs errors,
// because a full disk must not prevent a copy to another node.
func (r *records) markAfterCopy(pods []*corev1.Pod) {
	for _, pod := range pods {
		if r.dir == "" || pod.Annotations[storage.AnnotationAfterCopy] == "" {
			continue
		}
		if err := errors.Join(os.MkdirAll(r.dir, 0o700), os.WriteFile(r.marker(pod.UID), nil, 0o600)); err != nil {
			r.log.Warn("cannot record a pending after-copy hook", "pod", pod.Name, "err", err)
		}
	}
}

func (r *records) unmarkAfterCopy(uid types.UID) {
	if r.dir == "" {
		return
	}
	if err := os.Remove(r.marker(uid)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.log.Warn("cannot remove the marker of an after-copy hook", "uid", string(uid), "err", err)
	}
}

// resumeAfterCopy runs the after-copy hooks that an earlier agent did not run.
func (n *Node) resumeAfterCopy(ctx context.Context) {
	files, _ := os.ReadDir(n.records.dir) // a missing directory has no markers
	for _, f := range files {
		uid, isMarker := strings.CutSuffix(f.Name(), afterCopySuffix)
		if !isMarker {
			continue
		}
		if err := n.resumePodAfterCopy(ctx, types.UID(uid)); err != nil && ctx.Err() == nil {
			n.log.Warn("after-copy hook of an interrupted copy failed", "uid", uid, "err", err)
		}
	}
}

func (n *Node) resumePodAfterCopy(ctx context.Context, uid types.UID) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-n.cfg.Replica.SyncedC():
	}
	pod, err := n.pod(uid)
	if pod == nil {
		return err // the marker is removed with the Pod's record
	}
	var ids []string
	for _, claim := range core.Claims(pod) {
		if v, err := core.PodVolumeOf(pod, claim); err == nil {
			ids = append(ids, v.ID)
		}
	}
	// The containers may not have been listed yet.
	for start := time.Now(); time.Since(start) < resumeTimeout; {
		if _, err := n.runningContainer(string(uid), mountingContainer(pod, ids)); !errors.Is(err, container.ErrNotFound) {
			break
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
	unlock, err := n.LockVolumes(ctx, ids)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := os.Stat(n.records.marker(uid)); errors.Is(err, fs.ErrNotExist) {
		return nil // a later copy has already run the hook
	}
	_, err = n.VolumeHook(ctx, ids, storage.AnnotationAfterCopy)
	return err
}
