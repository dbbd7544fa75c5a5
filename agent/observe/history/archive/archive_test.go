package archive

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const testLimit = 1 << 20

type fixture struct {
	*Archive
	t    *testing.T
	now  time.Time
	free int64
	last map[string]int64
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	t.Parallel()
	f := &fixture{t: t, now: time.Now(), free: 10 * testLimit, last: map[string]int64{}}
	f.Archive = New(Config{
		Dir: filepath.Join(t.TempDir(), "history"), Retention: 7 * 24 * time.Hour, Share: 0.1, Now: func() time.Time { return f.now },
		Space: func() (int64, int64, error) { return 10 * testLimit, f.free, nil },
	})
	return f
}

func source(namespace, owner, pod string) *skeinv1.HistorySource {
	return &skeinv1.HistorySource{Node: "n1", Namespace: namespace, Pod: pod, PodUid: pod, Container: "c", Owners: []string{owner}}
}

// block returns the next block of a source, with one line.
func (f *fixture) block(s *skeinv1.HistorySource, text string) Block {
	f.now = f.now.Add(time.Millisecond)
	b := NewBlock(f.last[s.GetPod()]).Append(Line{Time: f.now.UnixNano(), Text: []byte(text)})
	f.last[s.GetPod()] = f.now.UnixNano()
	return b
}

func (f *fixture) write(s *skeinv1.HistorySource, text string) {
	f.t.Helper()
	if err := f.Append(s, f.block(s, text)); err != nil {
		f.t.Fatal(err)
	}
}

// read returns the selected lines. A line after a gap starts with "…".
func (f *fixture) read(q Query) (lines []string) {
	f.t.Helper()
	if err := f.Read(f.t.Context(), q, func(r Record) error {
		text := strings.TrimSpace(string(r.Text))
		if r.Previous != 0 {
			text = "…" + text
		}
		lines = append(lines, text)
		return nil
	}); err != nil {
		f.t.Fatal(err)
	}
	return lines
}

func (f *fixture) want(q Query, lines ...string) {
	f.t.Helper()
	if diff := cmp.Diff(lines, f.read(q)); diff != "" {
		f.t.Errorf("lines (-want +got):\n%s", diff)
	}
}

func (f *fixture) files() (paths []string, size int64) {
	paths, _ = filepath.Glob(filepath.Join(f.cfg.Dir, "*"))
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			f.t.Fatal(err)
		}
		size += info.Size()
	}
	return paths, size
}

func ofPod(name string) Query {
	return Query{Match: func(s *skeinv1.HistorySource) bool { return s.GetPod() == name }}
}

func TestReadMergesAndSelects(t *testing.T) {
	f := newFixture(t)
	a, b := source("shop", "web", "a"), source("blog", "web", "b")
	f.write(a, "1")
	f.write(b, "2")
	second := f.now.UnixNano()
	f.write(a, "3")
	f.Archive = New(f.cfg)
	f.write(b, "4")
	f.want(Query{}, "1", "2", "3", "4")
	f.want(Query{Namespace: "shop"}, "1", "3")
	f.want(Query{Since: second}, "2", "3", "4")
	f.want(Query{Until: second}, "1", "2")
	f.want(Query{Events: true})
}

func TestRetriesAndGaps(t *testing.T) {
	f := newFixture(t)
	s := source("shop", "web", "a")
	first := f.block(s, "1")
	if err := errors.Join(f.Append(s, first), f.Append(s, first)); err != nil {
		t.Fatal(err)
	}
	f.block(s, "never stored")
	f.write(s, "3")
	f.want(Query{}, "1", "…3")
}

func TestFloodEvictsOnlyItself(t *testing.T) {
	f := newFixture(t)
	quiet := []*skeinv1.HistorySource{source("shop", "web", "sibling"), source("shop", "db", "db"), source("blog", "web", "blog")}
	for _, s := range quiet {
		for range 10 {
			f.write(s, "quiet"+strings.Repeat(" ", 4000))
		}
	}
	for i := range 300 {
		f.write(source("shop", "web", "noisy"), fmt.Sprintf("%-16000d", i))
	}
	if _, size := f.files(); size > testLimit || size < testLimit/2 {
		t.Errorf("the archive has %d bytes, want nearly %d", size, testLimit)
	}
	for _, s := range quiet {
		if got := len(f.read(ofPod(s.GetPod()))); got != 10 {
			t.Errorf("Pod %s has %d lines, want 10", s.GetPod(), got)
		}
	}
	if got := f.read(ofPod("noisy")); !strings.HasPrefix(got[0], "…") || got[len(got)-1] != "299" {
		t.Errorf("the noisy Pod has the lines %q, want a gap and then its newest lines", got)
	}
}

func TestManyPodsEvictTheOldestOfTheirWorkload(t *testing.T) {
	f := newFixture(t)
	f.write(source("shop", "db", "db"), "kept")
	for i := range 300 {
		f.write(source("shop", "cron", fmt.Sprint("run", i)), "done")
	}
	f.want(ofPod("db"), "kept")
	f.want(ofPod("run0"))
	f.want(ofPod("run290"), "done")
}

func TestArchiveStopsGrowingOnFullDisk(t *testing.T) {
	f := newFixture(t)
	f.free = 0
	for range 50 {
		f.write(source("shop", "web", "a"), strings.Repeat("x", 16000))
	}
	if _, size := f.files(); size == 0 || size > testLimit/podShare {
		t.Errorf("the archive has %d bytes, want at most %d", size, testLimit/podShare)
	}
}

func TestLinesExpire(t *testing.T) {
	f := newFixture(t)
	s := source("shop", "web", "a")
	f.write(s, "old")
	f.now = f.now.Add(6 * 24 * time.Hour)
	f.write(s, "new")
	f.now = f.now.Add(2 * 24 * time.Hour)
	f.want(Query{}, "new")
	if err := f.Expire(); err != nil {
		t.Fatal(err)
	}
	if paths, _ := f.files(); len(paths) != 1 {
		t.Errorf("got the files %q, want one", paths)
	}
}

func TestPowerFailureLosesOnlyTheEnd(t *testing.T) {
	f := newFixture(t)
	s := source("shop", "web", "a")
	f.write(s, "1")
	f.write(s, "torn")
	paths, size := f.files()
	if err := errors.Join(os.Truncate(paths[0], size-2), os.WriteFile(paths[0]+"1", make([]byte, 100), 0o600)); err != nil {
		t.Fatal(err)
	}
	f.Archive = New(f.cfg)
	f.write(s, "3")
	f.want(Query{}, "1", "…3")
}

func FuzzBlock(f *testing.F) {
	f.Add([]byte(NewBlock(5).Append(Line{Time: 6, Text: []byte("a")}).Append(Line{Time: 900, Stderr: true, Partial: true})))
	f.Add(make([]byte, 20))
	f.Fuzz(func(t *testing.T, data []byte) {
		b := Block(data)
		if first, err := b.first(); err == nil && (first <= b.previous() || first > b.last()) {
			t.Errorf("accepted a block with the times %d, %d and %d", b.previous(), first, b.last())
		}
	})
}
