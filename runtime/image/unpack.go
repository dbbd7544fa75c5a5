package image

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// unpack unpacks the layers of an image into a chain of snapshots, skipping layers that are already
// unpacked. ctx carries the lease that protects the snapshots. wait blocks until a layer is
// downloaded; it is nil if all layers are present.
func (s *Store) unpack(ctx context.Context, t *tree, wait func(layer int) error, progress *Progress) error {
	parent := ""
	remaining := s.opt.Limits.UnpackedBytes
	chains := identity.ChainIDs(append([]digest.Digest(nil), t.config.diffs...))
	for i, layer := range t.layers() {
		if wait != nil {
			if err := wait(i); err != nil {
				return err
			}
		}
		progress.set(layer.Digest, StateUnpacking, layer.Size, "")
		used, err := s.unpackLayer(ctx, layerJob{
			layer: layer, diff: t.config.diffs[i], chain: chains[i].String(), parent: parent, limit: remaining,
		})
		if err != nil {
			return fmt.Errorf("layer %d of %d: %w", i+1, len(chains), err)
		}
		progress.set(layer.Digest, StateReady, layer.Size, "")
		remaining -= used
		parent = chains[i].String()
	}
	if parent == "" {
		return nil
	}
	// Reference the top snapshot from the configuration, so that the image retains its unpacked
	// layers.
	_, err := s.content.Update(ctx, content.Info{
		Digest: t.parts[0].Digest, Labels: map[string]string{labelRefSnapshot: parent},
	}, "labels."+labelRefSnapshot)
	return err
}

// layerJob is one layer to unpack on top of parent, which is empty for the lowest layer.
type layerJob struct {
	layer         ocispec.Descriptor
	diff          digest.Digest
	chain, parent string
	limit         int64
}

// unpackLayer unpacks one layer, or waits for a concurrent call to unpack it. It returns the
// uncompressed size in bytes, or the disk usage if the layer was already unpacked.
func (s *Store) unpackLayer(ctx context.Context, job layerJob) (size int64, err error) {
	unlock, err := s.locks.lock(ctx, "chain "+job.chain)
	if err != nil {
		return 0, err
	}
	defer unlock()
	if exists, err := s.holdSnapshot(ctx, job.chain); exists || err != nil {
		u, uerr := s.snapshots.Usage(ctx, job.chain)
		return u.Size, errors.Join(err, uerr)
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	key := unpackPrefix + job.chain
	mounts, err := s.snapshots.Prepare(ctx, key, job.parent)
	if errdefs.IsAlreadyExists(err) {
		// A failed attempt left this snapshot behind, because the disk was too full to record the
		// snapshot's deletion.
		if err = s.discard(ctx, key); err == nil {
			mounts, err = s.snapshots.Prepare(ctx, key, job.parent)
		}
	}
	if err != nil {
		return 0, fmt.Errorf("prepare snapshot: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.discard(ctx, key))
		}
	}()
	start := time.Now()
	upper, lower, err := overlayDirs(mounts)
	if err != nil {
		return 0, err
	}
	res, err := s.spawn(ctx, job, upper, lower)
	if err != nil {
		return 0, err
	}
	labels := map[string]string{labelSum: res.Sum, labelBoot: s.opt.BootID}
	if err := s.snapshots.Commit(ctx, job.chain, key, snapshots.WithLabels(labels)); err != nil {
		return 0, fmt.Errorf("commit snapshot: %w", err)
	}
	if s.verification != nil {
		s.verification.markVerified(job.chain)
	}
	s.unpacked.Notify()
	s.log.Debug("layer unpacked", "digest", job.layer.Digest.String(), "bytes", res.Size, "in", time.Since(start))
	return res.Size, nil
}

// discard deletes a failed snapshot and frees its disk space immediately, because the layer may
// have been crafted to fill the disk.
func (s *Store) discard(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err := s.snapshots.Remove(ctx, key); err != nil {
		return fmt.Errorf("delete partly unpacked layer: %w", err)
	}
	return s.Collect(ctx)
}

// spawn runs the child process that unpacks a layer into the overlay directory upper. lower lists
// the layers below it, topmost first.
func (s *Store) spawn(ctx context.Context, job layerJob, upper string, lower []string) (res unpackResult, err error) {
	req := unpackRequest{Root: s.unpackDir(), Upper: upper, Lower: lower, Diff: job.diff.String(), Limits: s.opt.Limits}
	req.Limits.UnpackedBytes = job.limit
	arg, err := json.Marshal(req)
	if err != nil {
		return res, err
	}
	// The child needs a file, but the content store only provides readers, so this depends on
	// containerd's directory layout.
	blob, err := os.Open(filepath.Join(s.opt.Dir, "content", "blobs", "sha256", job.layer.Digest.Encoded()))
	if err != nil {
		return res, fmt.Errorf("open layer: %w", err)
	}
	defer blob.Close()
	var stdout, stderr bytes.Buffer
	argv := append(append([]string(nil), s.opt.UnpackCommand...), string(arg))
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin = blob
	cmd.Stdout = &headWriter{buf: &stdout}
	cmd.Stderr = &headWriter{buf: &stderr}
	cmd.Env = []string{"GOMEMLIMIT=48MiB", "GOGC=50", "GOTRACEBACK=single"}
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUTS,
		Setpgid:    true,
		Pdeathsig:  syscall.SIGKILL,
	}
	// Pdeathsig is sent when the thread that started the child exits, even if this process keeps
	// running.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	if jerr := json.Unmarshal(stdout.Bytes(), &res); jerr != nil {
		if err == nil {
			err = jerr
		}
		return res, errors.Join(ctx.Err(), fmt.Errorf("unpack process exited without a result: %w: %.2000s", err, strings.TrimSpace(stderr.String())))
	}
	return res, res.err()
}

// overlayDirs returns the upper directory of a snapshot and its lower directories, topmost first.
func overlayDirs(mounts []mount.Mount) (upper string, lower []string, err error) {
	if len(mounts) == 1 {
		if mounts[0].Type == "bind" {
			return mounts[0].Source, nil, nil
		}
		for _, o := range mounts[0].Options {
			if v, ok := strings.CutPrefix(o, "upperdir="); ok {
				upper = v
			} else if v, ok := strings.CutPrefix(o, "lowerdir="); ok {
				lower = strings.Split(v, ":")
			}
		}
	}
	if upper == "" || lower == nil {
		return "", nil, fmt.Errorf("not an overlay mount: %v", mounts)
	}
	return upper, lower, nil
}

// headWriter keeps the beginning of a process's output.
type headWriter struct{ buf *bytes.Buffer }

func (h *headWriter) Write(p []byte) (int, error) {
	const limit = 16 << 10
	h.buf.Write(p[:min(len(p), max(0, limit-h.buf.Len()))])
	return len(p), nil
}
