package images

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// fakeStore is a node's image store, reduced to a map from reference to digest.
type fakeStore struct {
	Store
	names map[string]string
}

func (s *fakeStore) Resolve(ctx context.Context, ref string) (image.Descriptor, error) {
	if _, d, pinned := strings.Cut(ref, "@"); pinned && s.Has(ctx, d) {
		return image.Descriptor{Digest: d}, nil
	}
	if d := s.names[ref]; d != "" {
		return image.Descriptor{Digest: d}, nil
	}
	return image.Descriptor{}, image.ErrNotFound
}

func (s *fakeStore) Has(_ context.Context, digest string) bool {
	for _, d := range s.names {
		if d == digest {
			return true
		}
	}
	return false
}

func (s *fakeStore) Fetch(ctx context.Context, ref string, desc image.Descriptor, from image.Fetcher, _ *image.Progress) error {
	r, err := from.Blob(ctx, desc, 0)
	if err != nil {
		return err
	}
	s.names[ref] = desc.Digest
	return r.Close()
}

func (*fakeStore) Use(context.Context, string, time.Time) error { return nil }

func (*fakeStore) Parts(context.Context, string) ([]image.Descriptor, error) {
	return nil, image.ErrNotFound
}

// fakeRegistry is a registry with one tag.
type fakeRegistry struct {
	tag  string          // digest of the tag, or "" if it does not exist
	has  map[string]bool // digests
	down bool
}

func (*fakeRegistry) Host() string { return "hub.example" }
func (*fakeRegistry) Close()       {}
func (*fakeRegistry) Avoid()       {}

func (h *fakeRegistry) errorFor(exists bool) error {
	switch {
	case h.down:
		return &registry.Error{Host: "hub.example", Err: errors.New("no route")}
	case !exists:
		return &registry.Error{Host: "hub.example", Status: 404}
	}
	return nil
}

func (h *fakeRegistry) Resolve(context.Context) (image.Descriptor, error) {
	return image.Descriptor{Digest: h.tag}, h.errorFor(h.tag != "")
}

func (h *fakeRegistry) Blob(_ context.Context, d image.Descriptor, _ int64) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("")), h.errorFor(h.has[d.Digest])
}

// recordingWatcher records the events of a pull.
type recordingWatcher struct{ events []string }

func (*recordingWatcher) Pulling(*image.Progress) {}

func (w *recordingWatcher) Stale(error) { w.events = append(w.events, "stale") }

func (w *recordingWatcher) Gone(oldDigest, newDigest string) {
	w.events = append(w.events, oldDigest[7:8]+" is gone, "+newDigest[7:8])
}

func TestEnsurePinnedDigest(t *testing.T) {
	digest := func(s string) string {
		if s == "" {
			return ""
		}
		return "sha256:" + strings.Repeat(s, 64)
	}
	const always, ifMissing, never = corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever
	tests := map[string]struct {
		local      string // digest of the tag on this node
		tag        string // digest of the tag in the registry
		has        string // digests that the registry has
		down       bool
		pin        string // digest pinned by the Pod's Revision
		policy     corev1.PullPolicy
		exact      bool
		want       string // "" if the pull fails
		wantEvents string
		wantLocal  string // local digest of the tag afterwards
	}{
		"new revision uses known digest":            {local: "a", tag: "b", has: "ab", policy: ifMissing, want: "a", wantLocal: "a"},
		"new revision with Always resolves the tag": {local: "a", tag: "b", has: "ab", policy: always, want: "b", wantLocal: "b"},
		"pinned revision keeps its digest":          {local: "b", tag: "b", has: "ab", pin: "a", policy: ifMissing, want: "a", wantLocal: "b"},
		"pinned with Always":                        {local: "a", tag: "b", has: "ab", pin: "a", policy: always, want: "a", wantLocal: "a"},
		"pinned with Always, not present":           {local: "b", tag: "c", has: "abc", pin: "a", policy: always, want: "a", wantLocal: "b"},
		"pinned with Always, registry down":         {local: "a", tag: "b", has: "ab", down: true, pin: "a", policy: always, want: "a", wantEvents: "stale", wantLocal: "a"},
		"pinned with Always, tag refused":           {local: "a", has: "a", pin: "a", policy: always, wantLocal: "a"},
		"pinned with Never, other digest present":   {local: "b", tag: "b", has: "ab", pin: "a", policy: never, wantLocal: "b"},
		"pinned digest deleted, tag known":          {local: "b", tag: "b", has: "b", pin: "a", policy: ifMissing, want: "b", wantEvents: "a is gone, b", wantLocal: "b"},
		"pinned digest deleted, tag unknown":        {tag: "b", has: "b", pin: "a", policy: ifMissing, want: "b", wantEvents: "a is gone, b", wantLocal: "b"},
		"pinned digest deleted, tag moved":          {tag: "c", has: "c", pin: "a", policy: always, want: "c", wantEvents: "a is gone, c", wantLocal: "c"},
		"pinned digest and tag deleted":             {has: "", pin: "a", policy: ifMissing},
		"pinned digest not present, registry down":  {local: "b", tag: "b", has: "ab", down: true, pin: "a", policy: ifMissing, wantLocal: "b"},
		"exact, pinned digest not present":          {local: "b", tag: "b", has: "ab", pin: "a", policy: ifMissing, exact: true, want: "a", wantLocal: "b"},
		"exact, pinned digest deleted":              {local: "b", tag: "b", has: "b", pin: "a", policy: ifMissing, exact: true, wantLocal: "b"},
		"exact, known digest deleted":               {local: "-a", tag: "b", has: "b", policy: ifMissing, exact: true, wantLocal: "a"},
		"known digest deleted from registry":        {local: "-a", tag: "b", has: "b", policy: ifMissing, want: "b", wantEvents: "a is gone, b", wantLocal: "b"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			h := &fakeRegistry{tag: digest(tt.tag), has: map[string]bool{}, down: tt.down}
			for _, d := range tt.has {
				h.has[digest(string(d))] = true
			}
			s := &fakeStore{names: map[string]string{}}
			known := map[string]object.ImageSpec{}
			i := &Images{
				cfg: Config{Replica: consensus.NewReplica(consensus.ReplicaConfig{}), Now: time.Now},
				log: slog.New(slog.DiscardHandler), store: s, changed: make(chan struct{}),
				open:       func(context.Context, string, ...registry.Keys) (Repository, error) { return h, nil },
				newFetcher: func(_ object.ImageSpec, origin pull.Origin) image.Fetcher { return origin.(registryOrigin).Repository },
				publish: func(_ context.Context, spec object.ImageSpec, _ bool) object.ImageSpec {
					known[spec.Reference] = spec
					return spec
				},
			}
			if absent, ok := strings.CutPrefix(tt.local, "-"); ok { // the digest is known but not present on this node
				s.names["app:1"] = digest(absent)
				i.store = &storeWithout{s, digest(absent)}
			} else if tt.local != "" {
				s.names["app:1"] = digest(tt.local)
			}
			w := &recordingWatcher{}
			got, err := i.Ensure(t.Context(), imagepull.Request{Reference: "app:1", Digest: digest(tt.pin), Policy: tt.policy, Watch: w, Exact: tt.exact})
			if got != digest(tt.want) || (err == nil) != (tt.want != "") {
				t.Errorf("Ensure() = %.9s, %v; want %q", got, err, tt.want)
			}
			if events := strings.Join(w.events, "; "); events != tt.wantEvents {
				t.Errorf("events = %q, want %q", events, tt.wantEvents)
			}
			if s.names["app:1"] != digest(tt.wantLocal) {
				t.Errorf("local digest of the tag = %.9s, want %q", s.names["app:1"], tt.wantLocal)
			}
			if tt.pin != "" && tt.want == tt.pin && len(known) > 0 {
				t.Errorf("published records %v, want none", known)
			}
		})
	}
}

// storeWithout is a fakeStore that resolves a reference to digest but lacks the image.
type storeWithout struct {
	*fakeStore
	digest string
}

func (s *storeWithout) Has(ctx context.Context, digest string) bool {
	return digest != s.digest && s.fakeStore.Has(ctx, digest)
}

// inspectedStore is a fakeStore that has the blobs of every image, also of those without a name.
type inspectedStore struct{ *fakeStore }

func (inspectedStore) Has(context.Context, string) bool { return true }

func TestEnsureNamesAnImageWhoseBlobsArePresent(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	for _, ref := range []string{"app:1", "app:1@" + digest} {
		repo := &fakeRegistry{has: map[string]bool{digest: true}}
		store := inspectedStore{&fakeStore{names: map[string]string{}}}
		i := &Images{
			cfg:   Config{Replica: consensus.NewReplica(consensus.ReplicaConfig{}), Now: time.Now},
			store: store, changed: make(chan struct{}),
			open:       func(context.Context, string, ...registry.Keys) (Repository, error) { return repo, nil },
			newFetcher: func(object.ImageSpec, pull.Origin) image.Fetcher { return repo },
		}

		_, err := i.Ensure(t.Context(), imagepull.Request{Reference: ref, Digest: digest, Policy: corev1.PullIfNotPresent})
		if err != nil || store.names["app:1@"+digest] != digest {
			t.Errorf("Ensure(%s) = %v, and the store has the names %v", ref, err, store.names)
		}
	}
}
