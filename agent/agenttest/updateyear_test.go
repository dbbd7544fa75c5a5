package agenttest

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	imagestore "github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/image"
)

// A new image appears each week, and every fourth one fails. The wall clock skips the idle days.
func TestYearOfUpdatesLeavesBoundedState(t *testing.T) {
	const (
		day  = 24 * time.Hour
		week = 7 * day
		// Unused images expire after 30 days, which is five of app. The project itself has two.
		maxImages = 8
		// By then the history is full, and so is the list of rejected images.
		saturated = 40
	)
	weeks := testtier.Size(0, 1, 52)

	inBlog(t, func(b *blog) {
		m := b.machines[0]
		held := b.trackImages(m)
		b.override = `x-skein: {update: {mode: auto, interval: 10s}, trial: {settle: 1s}}`
		b.deploy("1")
		post := b.postPath()
		start := time.Now().Truncate(day)

		var before map[string]usage
		for n := 1; n <= weeks && !b.violated(); n++ {
			build := strconv.Itoa(n)
			want := releaseobject.VerdictPassed
			if n%4 == 2 {
				build += flawMark + shopMigrate
				want = releaseobject.VerdictFailed
			}
			digest := buildDigest("app:1#" + build)

			b.registry.push("app:1", build)
			b.awaitUpdates("the image is found", func(u *releaseobject.Updates) bool {
				return slices.ContainsFunc(u.Tags, func(tag releaseobject.Tag) bool { return tag.Latest == digest })
			})
			b.SetClock(m, time.Until(start.Add(time.Duration(n)*week+3*time.Hour)))
			b.awaitUpdates("the update has "+string(want), func(u *releaseobject.Updates) bool {
				return u.Last != nil && u.Last.Changes[0].To == digest && u.Last.Verdict == want
			})
			if n == saturated {
				before = b.settledFootprint()
			}
		}

		if text, err := os.ReadFile(post); string(text) != "hello" {
			b.test.Errorf("the database has the post %q (%v), want hello", text, err)
		}
		if before == nil {
			return
		}

		for kind, is := range b.settledFootprint() {
			was := before[kind]
			b.test.Logf("%s: from %+v to %+v", kind, was, is)
			if is.count > was.count || is.bytes > was.bytes*11/10 {
				b.test.Errorf("%s grew from %+v after %d weeks to %+v after %d", kind, was, saturated, is, weeks)
			}
		}
		list, err := held.List(b.ctx)
		b.check(err)
		if len(list) == 0 || len(list) > maxImages {
			b.test.Errorf("the node has %d images, want 1 to %d", len(list), maxImages)
		}
	})
}

// settledFootprint waits until everything that is kept for an hour has expired.
func (b *blog) settledFootprint() map[string]usage {
	time.Sleep(65 * time.Minute)
	b.check(os.MkdirAll(filepath.Join(b.machines[0].dir, "files"), 0o700)) // no update uploads a file
	return b.footprint()
}

func (b *blog) awaitUpdates(what string, done func(*releaseobject.Updates) bool) {
	b.await(what, func() string {
		row, ok := b.stores.latest().Get(object.UpdatesKey(blogName))
		if !ok {
			return "no state is stored"
		}
		if u, err := object.Decode[releaseobject.Updates](row); err != nil || !done(u) {
			return string(row.Body)
		}
		return ""
	})
}

// trackImages restarts a machine's agent with an image store that has only what it has pulled.
func (b *blog) trackImages(m *Machine) *heldImages {
	held := &heldImages{pulledImages: pulledImages{registry: b.registry}, now: m.now, byName: map[string]image.Image{}}
	configure := m.configure
	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Images = func(agent.Config) (imagestore.Store, error) { return held, nil }
	}
	b.Kill(m)
	b.Start(m)
	b.pass(5 * time.Second)
	return held
}

// heldImages is an image store on which garbage collection has an effect.
type heldImages struct {
	pulledImages
	now func() time.Time

	mu     sync.Mutex
	byName map[string]image.Image
}

func (h *heldImages) Has(ctx context.Context, digest string) bool {
	list, err := h.List(ctx)
	return err == nil && slices.ContainsFunc(list, func(held image.Image) bool { return held.Digest == digest })
}

func (h *heldImages) List(context.Context) (list []image.Image, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(h.byName)) {
		list = append(list, h.byName[name])
	}
	return list, nil
}

func (h *heldImages) Fetch(_ context.Context, name string, desc image.Descriptor, _ image.Fetcher, _ *image.Progress) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.byName[name] = image.Image{Digest: desc.Digest, References: []string{name}, Used: h.now()}
	return nil
}

func (h *heldImages) Use(_ context.Context, name string, now time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held, ok := h.byName[name]; ok {
		held.Used = now
		h.byName[name] = held
	}
	return nil
}

func (h *heldImages) Remove(_ context.Context, name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byName, name)
	return nil
}
