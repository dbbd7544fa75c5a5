//go:build kernel

package image

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// peer is a Fetcher that serves another store, optionally with faults.
type peer struct {
	store *Store
	// fault wraps a stream, if it is not nil.
	fault func(digest string, offset int64, r io.Reader) io.Reader

	mu       sync.Mutex
	requests []string // requested digests
}

func (p *peer) Blob(ctx context.Context, d Descriptor, offset int64) (io.ReadCloser, error) {
	p.mu.Lock()
	p.requests = append(p.requests, d.Digest)
	p.mu.Unlock()
	blob, size, err := p.store.OpenBlob(ctx, d.Digest)
	if err != nil {
		return nil, err
	}
	var r io.Reader = io.NewSectionReader(blob, offset, size-offset)
	if p.fault != nil {
		r = p.fault(d.Digest, offset, r)
	}
	return struct {
		io.Reader
		io.Closer
	}{r, blob}, nil
}

// random returns an incompressible layer.
func random(t testing.TB, name string, n int) []byte {
	t.Helper()
	data := make([]byte, n)
	_, err := rand.Read(data)
	must(t, err)
	return layer(t, file(name, string(data)))
}

func source(t *testing.T, layers ...[]byte) (*peer, Descriptor) {
	t.Helper()
	s := open(t, t.TempDir())
	archive, _ := simple(t, "web:1", layers...)
	return &peer{store: s}, load(t, s, archive)[0].Descriptor
}

func TestFetchFromPeer(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t), random(t, "data", 1<<20))
	s := open(t, t.TempDir())
	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))
	got, err := s.Resolve(t.Context(), "web:1")
	must(t, err)
	if diff := cmp.Diff(desc, got); diff != "" {
		t.Errorf("resolved (-source +local):\n%s", diff)
	}
	must(t, s.Collect(t.Context()))
	if !s.Has(t.Context(), desc.Digest) {
		t.Error("Has() = false after Collect")
	}
	stored, err := s.Blobs(t.Context())
	must(t, err)
	slices.Sort(from.requests)
	if diff := cmp.Diff(slices.Compact(slices.Clone(from.requests)), stored); diff != "" {
		t.Errorf("blobs (-requested +stored):\n%s", diff)
	}
	n := len(from.requests)
	var invalidErr *InvalidError
	if err := s.Fetch(t.Context(), "web@"+digest.FromString("x").String(), desc, from, nil); !errors.As(err, &invalidErr) {
		t.Errorf("reference with a different digest: got %v, want an InvalidError", err)
	}
	must(t, s.Fetch(t.Context(), "web:2", desc, from, nil))
	if len(from.requests) != n {
		t.Errorf("fetching the same image under a second tag requested %d blobs, want 0", len(from.requests)-n)
	}
}

func TestFetchSkipsOtherPlatforms(t *testing.T) {
	t.Parallel()
	b := newBuilder(t)
	ours, theirs := b.image(runtime.GOARCH, gz, nil, hello(t)), b.image("s390x", gz, nil, hello(t))
	ours.Platform = &ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}
	theirs.Platform = &ocispec.Platform{OS: "linux", Architecture: "s390x"}
	index := ocispec.Index{Manifests: []ocispec.Descriptor{theirs, ours}}
	index.SchemaVersion = 2
	root := b.json(index, ocispec.MediaTypeImageIndex)
	from := &peer{store: open(t, t.TempDir())}
	desc := load(t, from.store, b.layout(map[string]ocispec.Descriptor{"multi:1": root}))[0].Descriptor
	s := open(t, t.TempDir())
	must(t, s.Fetch(t.Context(), "multi:1", desc, from, nil))
	must(t, s.Collect(t.Context()))
	if !s.Has(t.Context(), desc.Digest) {
		t.Error("Has() = false, want true")
	}
	for _, d := range from.requests {
		if d == theirs.Digest.String() {
			t.Error("the other platform's manifest was requested")
		}
	}
}

func TestFetchResumesInterruptedLayer(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "data", 1<<20))
	tree, err := from.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	layer := tree.layers()[0]
	const cutAfter = 300_000
	var offsets []int64
	from.fault = func(d string, offset int64, r io.Reader) io.Reader {
		if d != layer.Digest.String() {
			return r
		}
		offsets = append(offsets, offset)
		return io.LimitReader(r, cutAfter)
	}
	s := open(t, t.TempDir())
	s.backoff = time.Millisecond
	var progress Progress
	must(t, s.Fetch(t.Context(), "web:1", desc, from, &progress))
	if diff := cmp.Diff([]int64{0, cutAfter, 2 * cutAfter, 3 * cutAfter}, offsets); diff != "" {
		t.Errorf("requested offsets (-want +got):\n%s", diff)
	}
	want := []Part{{Digest: layer.Digest.String(), State: StateReady, Done: layer.Size, Size: layer.Size, Fetched: layer.Size}}
	if diff := cmp.Diff(want, progress.Parts()); diff != "" {
		t.Errorf("final progress (-want +got):\n%s", diff)
	}
}

func TestFetchResumesAcrossCalls(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "data", 1<<20))
	tree, err := from.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	const cutAfter = 300_000
	var offsets []int64
	from.fault = func(d string, offset int64, r io.Reader) io.Reader {
		if d != tree.layers()[0].Digest.String() {
			return r
		}
		offsets = append(offsets, offset)
		if offset > 0 {
			return io.LimitReader(r, 0)
		}
		return io.LimitReader(r, cutAfter)
	}
	s := open(t, t.TempDir())
	s.backoff = time.Millisecond
	if err := s.Fetch(t.Context(), "web:1", desc, from, nil); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatalf("Fetch() from a failing peer = %v, want %v", err, io.ErrUnexpectedEOF)
	}
	if n := len(offsets); n != 1+maxAttempts {
		t.Errorf("got %d requests, want %d", n, 1+maxAttempts)
	}
	if _, err := s.Resolve(t.Context(), "web:1"); !errors.Is(err, ErrNotFound) {
		t.Errorf("Resolve() of a partial image = %v, want ErrNotFound", err)
	}
	if s.Has(t.Context(), desc.Digest) {
		t.Error("Has() = true for a partial image")
	}
	must(t, s.Collect(t.Context())) // must keep the partial download
	from.fault = nil
	var progress Progress
	must(t, s.Fetch(t.Context(), "web:1", desc, from, &progress))
	if got, want := progress.Parts()[0].Fetched, tree.layers()[0].Size-cutAfter; got != want {
		t.Errorf("the next attempt fetched %d bytes, want %d", got, want)
	}
}

// failingFetcher fails every request with a RetryError.
type failingFetcher struct {
	*peer
	retryable bool
	requests  int
}

func (r *failingFetcher) Blob(context.Context, Descriptor, int64) (io.ReadCloser, error) {
	r.requests++
	return nil, fakeRetryError{r.retryable}
}

type fakeRetryError struct{ retryable bool }

func (fakeRetryError) Error() string                        { return "no" }
func (r fakeRetryError) ShouldRetry() (time.Duration, bool) { return 0, r.retryable }

func TestFetchDoesNotRetryPermanentError(t *testing.T) {
	t.Parallel()
	for retryable, want := range map[bool]int{false: 1, true: maxAttempts} {
		from, desc := source(t, hello(t))
		r := &failingFetcher{peer: from, retryable: retryable}
		s := open(t, t.TempDir())
		s.backoff = time.Millisecond
		if err := s.Fetch(t.Context(), "web:1", desc, r, nil); !errors.As(err, &fakeRetryError{}) {
			t.Errorf("got error %v, want the fetcher's error", err)
		}
		if r.requests != want {
			t.Errorf("got %d requests, want %d", r.requests, want)
		}
	}
}

// failoverFetcher uses the first peer until a blob is rejected, and then the second.
type failoverFetcher struct {
	first, second *peer
	rejected      []string
}

func (s *failoverFetcher) Blob(ctx context.Context, d Descriptor, offset int64) (io.ReadCloser, error) {
	if len(s.rejected) == 0 {
		return s.first.Blob(ctx, d, offset)
	}
	return s.second.Blob(ctx, d, offset)
}

func (s *failoverFetcher) Reject(d Descriptor) { s.rejected = append(s.rejected, d.Digest) }

func TestFetchRetriesAfterReject(t *testing.T) {
	t.Parallel()
	second, desc := source(t, random(t, "data", 100_000))
	tree, err := second.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	layer := tree.layers()[0].Digest.String()
	first := &peer{store: second.store, fault: func(d string, _ int64, r io.Reader) io.Reader {
		if d == layer {
			return &bitFlipper{r: r, at: 5000}
		}
		return r
	}}
	from := &failoverFetcher{first: first, second: second}
	s := open(t, t.TempDir())
	s.backoff = time.Millisecond
	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))
	if diff := cmp.Diff([]string{layer}, from.rejected); diff != "" {
		t.Errorf("rejected (-want +got):\n%s", diff)
	}
	if !s.Has(t.Context(), desc.Digest) {
		t.Error("Has() = false, want true")
	}
}

func TestFetchDetectsCorruption(t *testing.T) {
	t.Parallel()
	noise := func(_ string, _ int64, r io.Reader) io.Reader { return io.LimitReader(zeros{}, 10<<20) }
	tests := map[string]struct {
		fault func(digest string, offset int64, r io.Reader) io.Reader
		want  string
	}{
		"all blobs replaced": {noise, "bytes"},
		"truncated JSON":     {func(_ string, _ int64, r io.Reader) io.Reader { return io.LimitReader(r, 100) }, "corrupt"},
		"corrupt layer":      {nil, "is corrupt"}, // set below, once the layer is known
		"flipped bit":        {func(_ string, _ int64, r io.Reader) io.Reader { return &bitFlipper{r: r, at: 50} }, "corrupt"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			from, desc := source(t, random(t, "data", 100_000))
			from.fault = tt.fault
			if from.fault == nil {
				tree, err := from.store.loadTree(t.Context(), desc.Digest)
				must(t, err)
				from.fault = func(d string, _ int64, r io.Reader) io.Reader {
					if d == tree.layers()[0].Digest.String() {
						return &bitFlipper{r: r, at: 5000}
					}
					return r
				}
			}
			s := open(t, t.TempDir())
			err := s.Fetch(t.Context(), "web:1", desc, from, nil)
			var invalidErr *InvalidError
			if !errors.As(err, &invalidErr) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got error %v, want an InvalidError containing %q", err, tt.want)
			}
			if _, err := s.Resolve(t.Context(), "web:1"); !errors.Is(err, ErrNotFound) {
				t.Errorf("Resolve() of a corrupt image = %v, want ErrNotFound", err)
			}
			from.fault = nil
			if err := s.Fetch(t.Context(), "web:1", desc, from, nil); err != nil {
				t.Errorf("Fetch() from a healthy peer afterwards: %v", err)
			}
		})
	}
}

// bitFlipper flips one bit of a stream.
type bitFlipper struct {
	r     io.Reader
	at, n int64
}

func (f *bitFlipper) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	if i := f.at - f.n; i >= 0 && i < int64(n) {
		p[i] ^= 1
	}
	f.n += int64(n)
	return n, err
}

func TestFetchDiscardsCorruptPartialDownload(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "data", 1<<20))
	tree, err := from.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	big := tree.layers()[0].Digest.String()
	from.fault = func(d string, offset int64, r io.Reader) io.Reader {
		if d == big {
			return io.LimitReader(zeros{}, max(0, 1000-offset)) // wrong data, then EOF
		}
		return r
	}
	s := open(t, t.TempDir())
	s.backoff = time.Millisecond
	if err := s.Fetch(t.Context(), "web:1", desc, from, nil); err == nil {
		t.Fatal("Fetch() from a failing peer succeeded")
	}
	from.fault = nil
	var invalidErr *InvalidError
	if err := s.Fetch(t.Context(), "web:1", desc, from, nil); !errors.As(err, &invalidErr) {
		t.Errorf("resuming after corrupt data: got %v, want an InvalidError", err)
	}
	if err := s.Fetch(t.Context(), "web:1", desc, from, nil); err != nil {
		t.Errorf("after restarting the download: %v", err)
	}
}

func TestConcurrentFetchesShareLayers(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "a", 200_000), random(t, "b", 200_000))
	s := open(t, t.TempDir())
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := s.Fetch(t.Context(), "web:1", desc, from, nil); err != nil {
				t.Errorf("fetch: %v", err)
			}
		})
	}
	wg.Wait()
	tree, err := s.loadTree(t.Context(), desc.Digest)
	must(t, err)
	for _, l := range tree.layers() {
		n := 0
		for _, d := range from.requests {
			if d == l.Digest.String() {
				n++
			}
		}
		if n != 1 {
			t.Errorf("layer %s was requested %d times, want 1", l.Digest, n)
		}
	}
}

func TestFetchCanceled(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "data", 1<<20))
	ctx, cancel := context.WithCancel(t.Context())
	from.fault = func(_ string, _ int64, r io.Reader) io.Reader {
		cancel()
		return r
	}
	s := open(t, t.TempDir())
	if err := s.Fetch(ctx, "web:1", desc, from, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want %v", err, context.Canceled)
	}
}

func TestOpenBlob(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t))
	blob, size, err := from.store.OpenBlob(t.Context(), desc.Digest)
	must(t, err)
	defer blob.Close()
	data, err := io.ReadAll(io.NewSectionReader(blob, 0, size))
	must(t, err)
	if got := digest.FromBytes(data).String(); got != desc.Digest {
		t.Errorf("served %s, want %s", got, desc.Digest)
	}
	if _, _, err := from.store.OpenBlob(t.Context(), digest.FromString("?").String()); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown blob: got %v, want %v", err, ErrNotFound)
	}
	secret := filepath.Join(from.store.opt.Dir, "content", "blobs", "secret")
	must(t, os.WriteFile(secret, []byte("s"), 0o600))
	for _, bad := range []string{"", "sha256:../secret", "secret", "sha256:" + strings.Repeat("A", 64), "sha512:" + strings.Repeat("0", 128)} {
		if _, _, err := from.store.OpenBlob(t.Context(), bad); err == nil {
			t.Errorf("OpenBlob(%q) succeeded, want an error", bad)
		}
	}
	if !bytes.HasPrefix(data, []byte("{")) {
		t.Errorf("manifest starts with %q, want JSON", data[:1])
	}
}

func TestStoredImageIsInspectedWithoutFreeSpace(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t))
	s := open(t, t.TempDir())
	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))

	s.opt.Limits.KeepFree = 1 << 60
	if _, _, err := s.Inspect(t.Context(), desc, from); err != nil {
		t.Errorf("Inspect() = %v, want no error", err)
	}
}

// Another program fills the disk during a download. Fetch must report the full disk, must not
// accept the partial image, and must resume once space is available.
func TestFetchWithFullDisk(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t), random(t, "data", 4<<20))
	mountpoint := t.TempDir()
	must(t, unix.Mount("small", mountpoint, "tmpfs", 0, "size=24m"))
	t.Cleanup(func() { _ = unix.Unmount(mountpoint, unix.MNT_DETACH) })
	s := open(t, filepath.Join(mountpoint, "store"), func(o *Options) { o.Limits.KeepFree = 1 << 20 })
	t.Cleanup(func() { _ = s.Close() })
	fill := filepath.Join(mountpoint, "others")
	from.fault = func(digest string, _ int64, r io.Reader) io.Reader {
		tree, err := from.store.loadTree(t.Context(), desc.Digest)
		must(t, err)
		if digest != tree.layers()[1].Digest.String() {
			return r
		}
		return io.MultiReader(io.LimitReader(r, 1<<20), readerFunc(func([]byte) (int, error) {
			_ = os.WriteFile(fill, make([]byte, 23<<20), 0o600) // fills the disk, then fails
			return 0, io.EOF
		}), r)
	}
	s.backoff = time.Millisecond
	err := s.Fetch(t.Context(), "web:1", desc, from, nil)
	var full *SpaceError
	if !errors.Is(err, unix.ENOSPC) && !errors.As(err, &full) {
		t.Fatalf("Fetch() on a full disk = %v, want ENOSPC or a SpaceError", err)
	}
	if s.Has(t.Context(), desc.Digest) {
		t.Error("Has() = true for a damaged image")
	}
	must(t, os.Remove(fill))
	from.fault = nil
	from.requests = nil
	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))
	root := readDirTree(t, mounted(t, s, "root", desc.Digest))
	if len(root["data"]) != 4<<20 || root["bin/demo"] != "a program" {
		t.Errorf("the root filesystem has %d bytes of data, want 4 MiB and an intact bin/demo", len(root["data"]))
	}
	must(t, s.Release(t.Context(), "root"))
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
