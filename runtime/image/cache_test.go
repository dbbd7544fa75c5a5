//go:build kernel

package image

import (
	"fmt"
	"os"
	"testing"
)

func TestTreeIsCached(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	first, err := s.loadTree(t.Context(), d)
	must(t, err)
	_, err = s.Mounts(t.Context(), "k", d)
	must(t, err)
	must(t, s.Release(t.Context(), "k"))
	if again, err := s.loadTree(t.Context(), d); err != nil || again != first {
		t.Errorf("loadTree() did not return the cached tree (error: %v)", err)
	}
}

func TestCachedTreeDetectsLostBlob(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(w *crashFixture, s *Store, cached *tree) error{
		"manifest file deleted": func(w *crashFixture, _ *Store, _ *tree) error { return os.Remove(w.blobFile(w.desc.Digest)) },
		"config truncated":      func(w *crashFixture, s *Store, _ *tree) error { return os.Truncate(w.blob(s, 0), 3) },
		"config overwritten":    func(w *crashFixture, s *Store, _ *tree) error { damage(w.t, w.blob(s, 0)); return nil },
		"config record deleted": func(w *crashFixture, s *Store, cached *tree) error {
			return s.content.Delete(s.context(w.t.Context()), cached.parts[0].Digest)
		},
		"layer record deleted": func(w *crashFixture, s *Store, cached *tree) error {
			return s.content.Delete(s.context(w.t.Context()), cached.parts[1].Digest)
		},
		"garbage collected": func(w *crashFixture, s *Store, _ *tree) error {
			must(w.t, s.Remove(w.t.Context(), "web:1"))
			return s.Release(w.t.Context(), "kept")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCrashFixture(t)
			s := open(t, w.dir)
			cached, err := s.loadTree(t.Context(), w.desc.Digest)
			must(t, err)
			must(t, lose(w, s, cached))
			if s.Has(t.Context(), w.desc.Digest) {
				t.Error("Has() = true for a damaged image")
			}
		})
	}
}

func TestConfigReturnsCopy(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	c, err := s.Config(t.Context(), d)
	must(t, err)
	want := fmt.Sprint(c)
	for _, list := range [][]string{c.Entrypoint, c.Cmd, c.Env, c.ExposedPorts, c.Volumes} {
		clear(list)
	}
	if fmt.Sprint(c) == want {
		t.Fatal("the config has no slice to modify")
	}
	if got, err := s.Config(t.Context(), d); err != nil || fmt.Sprint(got) != want {
		t.Errorf("Config() after modifying an earlier result = %v, %v, want %s", got, err, want)
	}
}
