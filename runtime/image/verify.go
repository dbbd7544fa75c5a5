package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// If the host crashes while the store is open, writes that the disk had acknowledged may be lost.
// After a crash, each unpacked layer is therefore verified before its first use. The layer is
// compared with the checksum that was taken when it was unpacked, and is unpacked again if the
// checksums differ. Blobs are verified by digest. A corrupt blob is deleted and later fetched
// again. Blobs and settled layers (see settle.go) are verified in the background.

const (
	// labelSum is the label on an unpacked layer that holds the result of checksumDir.
	labelSum = "skein.dev/sum"
	// bootIDFile holds the ID of the boot in which the store was opened. Close deletes it.
	bootIDFile = "open-in"
	// smallBlob is the maximum size of the blobs that Open verifies immediately.
	smallBlob = 1 << 20
	// verifyDelay is how long the disk is left to the starting Pods before the whole store is read.
	verifyDelay = 30 * time.Second
)

// A layerScope selects the layers to verify.
type layerScope int

const (
	unsettledLayers layerScope = iota
	allLayers
)

// verification tracks what has been verified since the host crashed.
type verification struct {
	mu       sync.Mutex
	verified map[string]bool // layers by chain, blobs by digest
	repaired int             // layers unpacked again
	lost     int             // corrupt blobs deleted
	finished bool            // everything has been verified
}

func (d *verification) isFinished() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.finished
}

func (d *verification) isVerified(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.verified[name]
}

func (d *verification) markVerified(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.verified[name] = true
}

// markOpen records that the store is open in this boot. If the store was left open in an earlier
// boot, all of its contents are treated as unverified. Manifests and configurations are verified
// immediately, because every operation on an image depends on them.
func (s *Store) markOpen(ctx context.Context) error {
	boot, err := s.bootID()
	if err != nil {
		return err
	}
	s.opt.BootID = boot

	last, err := os.ReadFile(s.bootIDPath())
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && string(last) == s.opt.BootID:
		return atomicfile.Write(s.bootIDPath(), []byte(s.opt.BootID))
	case err != nil:
		return err
	}
	s.log.Info("verifying images after an unclean shutdown")
	s.verification = &verification{verified: map[string]bool{}}
	// Partial downloads are not synced, and have no digest to verify them with.
	if err := os.RemoveAll(filepath.Join(s.contentDir(), "ingest")); err != nil {
		return err
	}
	if err := s.verifyBlobs(ctx, func(size int64) bool { return size <= smallBlob }); err != nil {
		s.log.Warn("initial image verification failed; the remaining images will be verified later", "err", err)
	}
	return nil
}

func (s *Store) bootID() (string, error) {
	if s.opt.BootID != "" {
		return s.opt.BootID, nil
	}
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(text)), err
}

// markClosed records a clean shutdown, unless verification is still incomplete.
func (s *Store) markClosed() error {
	if s.opt.BootID == "" || s.verification != nil && !s.verification.isFinished() {
		return nil
	}
	return ignoreMissing(os.Remove(s.bootIDPath()))
}

func (s *Store) bootIDPath() string { return filepath.Join(s.opt.Dir, bootIDFile) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// verifyInStages verifies the layers that containers wait for, and the rest after verifyDelay.
func (s *Store) verifyInStages(ctx context.Context) error {
	if s.verification == nil {
		return nil
	}
	if err := s.verifyImages(ctx, unsettledLayers); err != nil {
		return err
	}

	if err := s.sleep(ctx, verifyDelay); err != nil {
		return err
	}
	return s.Verify(ctx)
}

// Verify checks all unverified contents one by one. It deletes corrupt blobs and unpacks corrupt
// layers again. It does nothing unless the host has crashed.
func (s *Store) Verify(ctx context.Context) error {
	if s.verification == nil {
		return nil
	}
	ctx = s.context(ctx)
	if err := s.verifyImages(ctx, allLayers); err != nil {
		return err
	}
	// The blobs come last, because containers wait only for the unpacked layers.
	if err := s.verifyBlobs(ctx, func(int64) bool { return true }); err != nil {
		return err
	}
	s.verification.mu.Lock()
	repaired := s.verification.repaired
	lost := s.verification.lost
	s.verification.mu.Unlock()
	s.log.Info("images verified", "unpacked again", repaired, "blobs given up", lost)
	s.verification.mu.Lock()
	s.verification.finished = true
	s.verification.mu.Unlock()
	return atomicfile.Write(s.bootIDPath(), []byte(s.opt.BootID))
}

// verifyImages calls verifyLayers for each image, and logs those that cannot be repaired.
func (s *Store) verifyImages(ctx context.Context, scope layerScope) error {
	list, err := s.images.List(ctx)
	if err != nil {
		return err
	}
	for _, img := range list {
		t, err := s.loadTree(ctx, img.Target.Digest.String())
		if err == nil {
			err = s.verifyLayers(ctx, t, scope)
		}
		if err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			s.log.Warn("image is corrupt and will be pulled again when needed", "image", familiar(img.Name), "err", err)
		}
	}
	return nil
}

// verifyBlobs verifies the blobs for whose size matches returns true, and deletes the corrupt ones.
func (s *Store) verifyBlobs(ctx context.Context, matches func(size int64) bool) error {
	var list []content.Info
	if err := s.content.Walk(ctx, func(info content.Info) error {
		if matches(info.Size) {
			list = append(list, info)
		}
		return nil
	}); err != nil {
		return err
	}
	var errs []error
	for _, info := range list {
		if err := s.verifyBlob(ctx, info.Digest); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		return nil
	}
	s.log.Warn("deleted corrupt image blobs", "err", errors.Join(errs...))
	return s.Collect(ctx)
}

// verifyBlob checks a blob that has not been verified yet. If the blob is corrupt, verifyBlob
// deletes it and returns an error.
func (s *Store) verifyBlob(ctx context.Context, d digest.Digest) error {
	if s.verification.isVerified(d.String()) {
		return nil
	}
	err := s.checkDigest(ctx, d)
	var invalidErr *InvalidError
	if !errors.As(err, &invalidErr) {
		if err == nil {
			s.verification.markVerified(d.String())
		}
		return err
	}
	s.verification.mu.Lock()
	s.verification.lost++
	s.verification.mu.Unlock()
	if derr := s.content.Delete(ctx, d); derr != nil && !errdefs.IsNotFound(derr) {
		err = errors.Join(err, derr)
	}
	return err
}

func (s *Store) checkDigest(ctx context.Context, want digest.Digest) error {
	r, err := s.content.ReaderAt(ctx, ocispec.Descriptor{Digest: want})
	if errdefs.IsNotFound(err) {
		return invalid("blob %s is missing or was deleted as corrupt", want)
	}
	if err != nil {
		return err
	}
	defer r.Close()
	sum := want.Algorithm().Digester()
	if _, err := io.Copy(sum.Hash(), content.NewReader(r)); err != nil {
		return fmt.Errorf("read blob %s: %w", want, err)
	}
	if got := sum.Digest(); got != want {
		return invalid("blob %s is corrupt: its digest is %s", want, got)
	}
	return ctx.Err()
}

// verifyLayers checks the unpacked layers of an image against their checksums, and repairs those
// that differ.
func (s *Store) verifyLayers(ctx context.Context, t *tree, scope layerScope) error {
	if s.verification == nil {
		return nil
	}
	parent := ""
	for i, chain := range identity.ChainIDs(append([]digest.Digest(nil), t.config.diffs...)) {
		job := layerJob{
			layer: t.layers()[i], diff: t.config.diffs[i], chain: chain.String(), parent: parent, limit: s.opt.Limits.UnpackedBytes,
		}
		if err := s.verifyLayer(ctx, job, scope); err != nil {
			return fmt.Errorf("layer %d of %d: %w", i+1, len(t.config.diffs), err)
		}
		parent = job.chain
	}
	return nil
}

func (s *Store) verifyLayer(ctx context.Context, job layerJob, scope layerScope) error {
	if scope == unsettledLayers { // without the lock, which a check in the background may hold
		if info, err := s.snapshots.Stat(ctx, job.chain); err == nil && isSettled(info) {
			return nil
		}
	}

	unlock, err := s.locks.lock(ctx, "chain "+job.chain)
	if err != nil {
		return err
	}
	defer unlock()
	if s.verification.isVerified(job.chain) {
		return nil
	}
	info, err := s.snapshots.Stat(ctx, job.chain)
	if errdefs.IsNotFound(err) {
		return nil // not unpacked yet
	}
	if err != nil {
		return err
	}
	want := info.Labels[labelSum]
	if want == "" { // unpacked by a version without checksums
		s.verification.markVerified(job.chain)
		return nil
	}
	upper, lower, err := s.layerDirs(ctx, job.chain)
	if err != nil {
		return err
	}
	start := time.Now()
	got, err := checksumDir(upper)
	switch {
	case err == nil && got == want:
		s.log.Debug("layer verified", "digest", job.layer.Digest.String(), "in", time.Since(start))
		s.settleVerified(ctx, info)
		s.verification.markVerified(job.chain)
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("checksum unpacked layer: %w", err) // an I/O error, not corruption
	}
	s.log.Warn("unpacked layer is corrupt; unpacking it again", "digest", job.layer.Digest.String())
	if err := s.repairLayer(ctx, job, info, upper, lower); err != nil {
		return err
	}
	s.verification.markVerified(job.chain)
	s.verification.mu.Lock()
	s.verification.repaired++
	s.verification.mu.Unlock()
	return nil
}

// layerDirs returns the directory of the top layer of a chain, and those of the layers below it.
func (s *Store) layerDirs(ctx context.Context, chain string) (upper string, lower []string, err error) {
	ctx, release, err := s.lease(ctx) // or garbage collection may delete the view
	if err != nil {
		return "", nil, err
	}
	defer release()
	key := unpackPrefix + "look/" + chain
	mounts, err := s.snapshots.View(ctx, key, chain)
	if missing, ok := errors.AsType[*fs.PathError](err); ok && missing.Op == "stat" && os.IsNotExist(missing) {
		// The layer's directory is lost, as after an interrupted repair. An empty one can be repaired.
		if err := os.MkdirAll(missing.Path, 0o755); err != nil {
			return "", nil, err
		}
		mounts, err = s.snapshots.View(ctx, key, chain)
	}
	if err != nil {
		return "", nil, fmt.Errorf("view layer: %w", err)
	}
	defer func() {
		if rerr := s.snapshots.Remove(context.WithoutCancel(ctx), key); rerr != nil {
			err = errors.Join(err, rerr)
		}
	}()
	if len(mounts) == 1 && mounts[0].Type == "bind" {
		return mounts[0].Source, nil, nil
	}
	for _, o := range mounts[0].Options {
		if v, ok := strings.CutPrefix(o, "lowerdir="); ok {
			list := strings.Split(v, ":")
			return list[0], list[1:], nil
		}
	}
	return "", nil, fmt.Errorf("not an overlay mount: %v", mounts)
}

// repairLayer unpacks a layer into a new directory and swaps it with the corrupt directory, so that
// the snapshots on top of the layer are preserved. A layer that was settled may be mounted, so its
// corrupt directory is kept until the layer is deleted or repaired again.
func (s *Store) repairLayer(ctx context.Context, job layerJob, layer snapshots.Info, upper string, lower []string) error {
	if err := s.unsettle(ctx, layer); err != nil {
		return err
	}
	if err := s.verifyBlob(ctx, job.layer.Digest); err != nil {
		return errors.Join(err, s.Collect(ctx))
	}
	fresh := upper + ".new"
	old := upper + ".old"
	if err := errors.Join(os.RemoveAll(fresh), os.RemoveAll(old)); err != nil {
		return err
	}
	if err := os.Mkdir(fresh, 0o755); err != nil {
		return err
	}
	res, err := s.spawn(ctx, job, fresh, lower)
	if err == nil && res.Sum != layer.Labels[labelSum] {
		err = invalid("checksum differs from the first time the layer was unpacked")
	}
	if err == nil {
		err = ignoreMissing(os.Rename(upper, old))
	}
	if err == nil {
		err = os.Rename(fresh, upper)
	}
	if _, wasSettled := layer.Labels[labelSettled]; !wasSettled {
		err = errors.Join(err, os.RemoveAll(old))
	}
	return errors.Join(err, os.RemoveAll(fresh))
}

// verifyDigest is like verifyTree for the image with the given digest.
func (s *Store) verifyDigest(ctx context.Context, digest string) error {
	if s.verification == nil {
		return nil
	}
	t, err := s.loadTree(ctx, digest)
	if err != nil {
		return fmt.Errorf("image %s: %w", digest, err)
	}
	return s.verifyTree(ctx, t)
}

// verifyTree verifies the unsettled layers of an image before its first use after a host crash.
func (s *Store) verifyTree(ctx context.Context, t *tree) error {
	if s.verification == nil {
		return nil
	}
	if err := s.verifyLayers(ctx, t, unsettledLayers); err != nil {
		return fmt.Errorf("verify image %s: %w", t.root.Digest, err)
	}
	return nil
}
