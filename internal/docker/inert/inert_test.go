package inert

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
)

// The lab tests the rest against Docker.

func TestOnlyContainersWithoutNewFilesAreRemoved(t *testing.T) {
	at := func(d time.Duration) string { return time.Unix(1e9, 0).Add(d).UTC().Format(time.RFC3339Nano) }
	db := func(project, id string, created, started, finished time.Duration) dockerengine.Container {
		c := enginetest.Compose(project, "db")
		c.ID = id
		c.Created = at(created)
		c.State = &container.State{Running: finished < started, StartedAt: at(started), FinishedAt: at(finished)}
		return c
	}
	const day = 24 * time.Hour
	o := &original{Container: db("shop", "original", 0, 0, day)}
	created := db("shop", "new", 2*day, 0, 0)
	created.State = &container.State{StartedAt: "0001-01-01T00:00:00Z"}

	for name, tt := range map[string]struct {
		c    dockerengine.Container
		want bool
	}{
		"the original":                       {o.Container, true},
		"the original, stopped by the guard": {db("shop", "original", 0, 2*day, 2*day+time.Second), true},
		"the original, after another run":    {db("shop", "original", 0, 2*day, 3*day), false},
		"a new one that never ran":           {created, true},
		"a new one, stopped by the guard":    {db("shop", "new", 2*day, 2*day, 2*day+time.Second), true},
		"a new one that ran earlier":         {db("shop", "new", 2*day, 3*day, 3*day+time.Second), false},
		"one that runs":                      {db("shop", "new", 2*day, 2*day, 0), false},
		"that of another project":            {db("blog", "new", 2*day, 2*day, 2*day), false},
	} {
		if got := o.mayRemove(tt.c); got != tt.want {
			t.Errorf("%s: mayRemove = %v", name, got)
		}
	}
}

func TestOnlyRootCanReadTheOriginals(t *testing.T) {
	s := In(t.TempDir())
	if err := s.Save(t.Context(), enginetest.New(t).Client(), "shop", []dockerengine.Container{enginetest.Compose("shop", "db")}); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{s.Dir, filepath.Join(s.dirOf("shop"), originalsFile)} {
		if info, err := os.Stat(name); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
}
