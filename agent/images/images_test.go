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

	"github.com/skein-dev/skein/agent/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// shelf is the images of one machine: digests, by their names.
type shelf struct {
	Store
	names map[string]string
}

func (s *shelf) Resolve(_ context.Context, ref string) (image.Descriptor, error) {
	if d := s.names[ref]; d != "" {
		return image.Descriptor{Digest: d}, nil
	}
	return image.Descriptor{}, image.ErrNotFound
}

func (s *shelf) Has(_ context.Context, digest string) bool {
	for _, d := range s.names {
		if d == digest {
			return true
		}
	}
	return false
}

func (s *shelf) Fetch(ctx context.Context, ref string, desc image.Descriptor, from image.Fetcher, _ *image.Progress) error {
	r, err := from.Blob(ctx, desc, 0)
	if err != nil {
		return err
	}
	s.names[ref] = desc.Digest
	return r.Close()
}

func (*shelf) Use(context.Context, string, time.Time) error { return nil }

func (*shelf) Parts(context.Context, string) ([]image.Descriptor, error) {
	return nil, image.ErrNotFound
}

// hub is a registry with one tag.
type hub struct {
	tag  string          // what it means, "": there is none
	has  map[string]bool // digests
	down bool
}

func (*hub) Host() string { return "hub.example" }
func (*hub) Close()       {}
func (*hub) Avoid()       {}

func (h *hub) refuse(there bool) error {
	switch {
	case h.down:
		return &registry.Error{Host: "hub.example", Err: errors.New("no route")}
	case !there:
		return &registry.Error{Host: "hub.example", Status: 404}
	}
	return nil
}

func (h *hub) Resolve(context.Context) (image.Descriptor, error) {
	return image.Descriptor{Digest: h.tag}, h.refuse(h.tag != "")
}

func (h *hub) Blob(_ context.Context, d image.Descriptor, _ int64) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("")), h.refuse(h.has[d.Digest])
}

// told keeps what the watch of a pull hears.
type told struct{ words []string }

func (*told) Pulling(*image.Progress) {}

func (w *told) Stale(error) { w.words = append(w.words, "stale") }

func (w *told) Gone(was, now string) { w.words = append(w.words, was[7:8]+" is gone, "+now[7:8]) }

func TestARevisionKeepsItsImage(t *testing.T) {
	digest := func(s string) string {
		if s == "" {
			return ""
		}
		return "sha256:" + strings.Repeat(s, 64)
	}
	const always, ifMissing, never = corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever
	tests := map[string]struct {
		here   string // what the tag means on this machine
		tag    string // and at the registry
		has    string // digests that the registry has
		down   bool
		pin    string // of the Pod's revision
		policy corev1.PullPolicy
		want   string // "": it is refused
		told   string
		means  string // the tag, to the cluster, afterwards
	}{
		"a new revision goes by what is known":            {here: "a", tag: "b", has: "ab", policy: ifMissing, want: "a", means: "a"},
		"or by the registry, if it always asks":           {here: "a", tag: "b", has: "ab", policy: always, want: "b", means: "b"},
		"an old one keeps what it ran":                    {here: "b", tag: "b", has: "ab", pin: "a", policy: ifMissing, want: "a", means: "b"},
		"also if it always asks":                          {here: "a", tag: "b", has: "ab", pin: "a", policy: always, want: "a", means: "a"},
		"and has to fetch it":                             {here: "b", tag: "c", has: "abc", pin: "a", policy: always, want: "a", means: "b"},
		"with the registry down":                          {here: "a", tag: "b", has: "ab", down: true, pin: "a", policy: always, want: "a", told: "stale", means: "a"},
		"one that is not for us any more":                 {here: "a", has: "a", pin: "a", policy: always, means: "a"},
		"never pulled, and another is here":               {here: "b", tag: "b", has: "ab", pin: "a", policy: never, means: "b"},
		"gone from the registry, and the tag is known":    {here: "b", tag: "b", has: "b", pin: "a", policy: ifMissing, want: "b", told: "a is gone, b", means: "b"},
		"gone from the registry, and the tag is not":      {tag: "b", has: "b", pin: "a", policy: ifMissing, want: "b", told: "a is gone, b", means: "b"},
		"gone, and what the tag meant is, too":            {tag: "c", has: "c", pin: "a", policy: always, want: "c", told: "a is gone, c", means: "c"},
		"gone, and so is the tag":                         {has: "", pin: "a", policy: ifMissing},
		"not there, and the registry is down":             {here: "b", tag: "b", has: "ab", down: true, pin: "a", policy: ifMissing, means: "b"},
		"a tag that is known to mean what is gone by now": {here: "-a", tag: "b", has: "b", policy: ifMissing, want: "b", told: "a is gone, b", means: "b"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			h := &hub{tag: digest(tt.tag), has: map[string]bool{}, down: tt.down}
			for _, d := range tt.has {
				h.has[digest(string(d))] = true
			}
			s := &shelf{names: map[string]string{}}
			known := map[string]object.ImageSpec{}
			i := &Images{
				cfg: Config{Replica: consensus.NewReplica(consensus.ReplicaConfig{}), Now: time.Now},
				log: slog.New(slog.DiscardHandler), store: s, changed: make(chan struct{}),
				open: func(context.Context, string, ...registry.Keys) (Repository, error) { return h, nil },
				from: func(_ object.ImageSpec, origin pull.Origin) image.Fetcher { return origin.(registryOrigin).Repository },
				agree: func(_ context.Context, spec object.ImageSpec, _ bool) object.ImageSpec {
					known[spec.Reference] = spec
					return spec
				},
			}
			if elsewhere, ok := strings.CutPrefix(tt.here, "-"); ok { // the cluster knows it, this machine has it not
				s.names["app:1"] = digest(elsewhere)
				i.store = &without{s, digest(elsewhere)}
			} else if tt.here != "" {
				s.names["app:1"] = digest(tt.here)
			}
			w := &told{}
			got, err := i.Ensure(t.Context(), imagepull.Request{Reference: "app:1", Digest: digest(tt.pin), Policy: tt.policy, Watch: w})
			if got != digest(tt.want) || (err == nil) != (tt.want != "") {
				t.Errorf("got %.9s, %v, want %q", got, err, tt.want)
			}
			if words := strings.Join(w.words, "; "); words != tt.told {
				t.Errorf("told %q, want %q", words, tt.told)
			}
			if s.names["app:1"] != digest(tt.means) {
				t.Errorf("the tag means %.9s here afterwards, want %q", s.names["app:1"], tt.means)
			}
			if tt.pin != "" && tt.want == tt.pin && len(known) > 0 {
				t.Errorf("the cluster was told what names mean: %v", known)
			}
		})
	}
}

// without is a shelf that knows what a name means, and has it not.
type without struct {
	*shelf
	digest string
}

func (s *without) Has(ctx context.Context, digest string) bool {
	return digest != s.digest && s.shelf.Has(ctx, digest)
}
