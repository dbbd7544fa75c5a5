package hostrestore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

const stamp = "20270108-120000"

// A host is a directory with a Restorer. Its scripts run in that directory.
type host struct {
	*testing.T
	*Restorer
	root string
}

func newHost(t *testing.T, script string) *host {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	h := &host{T: t, root: root}
	h.check(err)
	h.sh("mkdir skein; " + script)
	h.boot()
	return h
}

// boot replaces the Restorer, as a power cut does.
func (h *host) boot() {
	h.Helper()
	var err error
	h.Restorer, err = Open(Config{
		Journal: h.root + "/skein/journal", DataDir: h.root + "/skein", Logger: slog.New(slog.DiscardHandler),
		Now:      func() time.Time { return time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC) },
		Switched: func(func(string) bool) {}, Released: func() {},
	})
	h.check(err)
}

func (h *host) check(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *host) wantError(err error, want string) {
	h.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		h.Fatalf("got the error %v, want %q", err, want)
	}
}

func (h *host) sh(script string) string {
	h.Helper()
	cmd := exec.Command("bash", "-euc", script)
	cmd.Dir = h.root
	out, err := cmd.CombinedOutput()
	if err != nil {
		h.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// wantFiles compares the regular files outside the data directory with a list of NAME=CONTENT. It
// omits the files that hide a holder from Git.
func (h *host) wantFiles(want string) {
	h.Helper()
	got := h.sh(`find . -path ./skein -prune -o -type f ! -name .gitignore -printf '%P\n' | LC_ALL=C sort | while read -r f; do echo "$f=$(cat "$f")"; done`)
	if diff := cmp.Diff(strings.Fields(strings.ReplaceAll(want, "STAMP", stamp)), strings.Fields(got)); diff != "" {
		h.Errorf("files (-want +got):\n%s", diff)
	}
	if work := h.sh("find . -name '" + workPrefix + "*'"); work != "" {
		h.Errorf("work directories remain: %s", work)
	}
}

// pack returns the directory in which a script has run, and its archive.
func pack(t *testing.T, script string) (dir string, _ []byte) {
	t.Helper()
	source := newHost(t, "mkdir source; cd source; "+script)
	var out bytes.Buffer
	_, err := archive.Pack(t.Context(), &out, source.root+"/source", archive.About{Moment: time.Now()})
	source.check(err)
	return source.root + "/source", out.Bytes()
}

func packed(t *testing.T, script string) []byte {
	t.Helper()
	_, data := pack(t, script)
	return data
}

// begin takes names relative to the host's directory.
func (h *host) begin(paths ...Path) (*Session, error) {
	for i := range paths {
		paths[i].Name = h.root + "/" + paths[i].Name
		for j, name := range paths[i].Skipped {
			paths[i].Skipped[j] = h.root + "/" + name
		}
	}
	return h.Begin(h.Context(), Request{Source: "backup b1", Paths: paths})
}

// stage returns a Session that holds the paths.
func (h *host) stage(paths []Path, archives ...[]byte) *Session {
	h.Helper()
	s, err := h.begin(paths...)
	h.check(err)
	for i, data := range archives {
		_, err := s.Stage(h.Context(), i, bytes.NewReader(data))
		h.check(err)
	}
	h.check(s.Hold())
	return s
}

func (h *host) restore(paths []Path, archives ...[]byte) []Replacement {
	h.Helper()
	s := h.stage(paths, archives...)
	defer s.Close()
	replaced, err := s.Switch(true)
	h.check(err)
	return replaced
}

func (h *host) state(p Path) State {
	h.Helper()
	s, err := h.begin(p)
	h.check(err)
	defer s.Close()
	return s.States[0]
}

// describe returns everything that a restore preserves of a tree.
func (h *host) describe(dir string) map[string]string {
	h.Helper()
	files := map[string]string{}
	h.check(filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		attrs, err := xattr.List(name)
		text := fmt.Sprint(info.Mode(), st.Uid, st.Gid, info.ModTime().UnixNano(), attrs)
		if target, err := os.Readlink(name); err == nil {
			text += target
		}
		if info.Mode().IsRegular() {
			sum := h.sh("cksum <'" + name + "'")
			text += fmt.Sprint(sum, st.Nlink, st.Blocks < 1024)
		}
		files[strings.TrimPrefix(name, dir)] = text
		return err
	}))
	return files
}

func TestSwitch(t *testing.T) {
	const backup = "echo new >db; mkdir sub; echo new >sub/file"
	for name, tt := range map[string]struct {
		before string
		path   Path
		want   string
	}{
		"missing with its parents": {"", Path{Name: "srv/shop/data"}, "srv/shop/data/db=new srv/shop/data/sub/file=new"},
		"empty directories":        {"mkdir -p data/a/b", Path{Name: "data"}, "data/db=new data/sub/file=new"},
		"a newer WAL": {
			"mkdir data; echo old >data/db; echo old >data/db-wal",
			Path{Name: "data"},
			"data.replaced-STAMP/data/db=old data.replaced-STAMP/data/db-wal=old data/db=new data/sub/file=new",
		},
		"a file in its place": {"echo old >data", Path{Name: "data"}, "data.replaced-STAMP/data=old data/db=new data/sub/file=new"},
		"excluded files": {
			"mkdir -p data/sub data/logs; echo old | tee data/db data/sub/a.log data/sub/other data/logs/b.log",
			Path{Name: "data", Exclude: []string{"*.log"}},
			"data.replaced-STAMP/data/db=old data.replaced-STAMP/data/sub/other=old data/db=new data/logs/b.log=old data/sub/a.log=old data/sub/file=new",
		},
		"a skipped directory": {
			"mkdir -p data/sub/backups; echo old | tee data/sub/backups/pack data/sub/file",
			Path{Name: "data", Skipped: []string{"data/sub/backups"}},
			"data.replaced-STAMP/data/sub/file=old data/db=new data/sub/backups/pack=old data/sub/file=new",
		},
		"an excluded file below what was a file": {
			"mkdir -p data/db; echo old >data/db/a.log",
			Path{Name: "data", Exclude: []string{"*.log"}},
			"data/db=new data/db.replaced/a.log=old data/sub/file=new",
		},
		"a link to another directory": {
			"mkdir disk; mkdir disk/data; echo old >disk/data/db; ln -s disk/data data",
			Path{Name: "data"},
			"disk/data.replaced-STAMP/data/db=old disk/data/db=new disk/data/sub/file=new",
		},
		"a link that leaves the path": {
			"mkdir data outside; echo old | tee outside/file data/a.log; ln -s ../outside data/sub",
			Path{Name: "data", Exclude: []string{"*.log"}},
			"data/a.log=old data/db=new data/sub/file=new outside/file=old",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, tt.before)
			h.restore([]Path{tt.path}, packed(t, backup))
			h.wantFiles(tt.want)
		})
	}
}

func TestEmptyDirectoryIsNotSetAside(t *testing.T) {
	h := newHost(t, "mkdir -p app.conf")
	if h.state(Path{Name: "app.conf", File: true}).HasFiles {
		t.Error("an empty directory has files")
	}

	replaced := h.restore([]Path{{Name: "app.conf", File: true}}, packed(t, "echo new >app.conf"))
	if got := h.sh("ls -A"); got != "app.conf\nskein\n" || len(replaced) > 0 {
		t.Errorf("the host has %q, and the restore has set %v aside", got, replaced)
	}
	h.wantFiles("app.conf=new")
}

func TestSingleFileLeavesItsNeighbors(t *testing.T) {
	h := newHost(t, "echo old | tee .env other")
	replaced := h.restore([]Path{{Name: ".env", File: true}}, packed(t, "echo new >production.env"))

	h.wantFiles(".env=new .env.replaced-STAMP/.env=old other=old")
	if diff := cmp.Diff([]Replacement{{h.root + "/.env", h.root + "/.env.replaced-" + stamp + "/.env"}}, replaced); diff != "" {
		t.Error(diff)
	}
}

func TestGitIgnoresReplacedFiles(t *testing.T) {
	h := newHost(t, `mkdir -p app/data; cd app; git init -q; echo old | tee .env data/db; printf '/.env\n/data\n' >.gitignore`)
	h.restore(
		[]Path{{Name: "app/.env", File: true}, {Name: "app/data"}, {Name: "app/.gitignore", File: true}},
		packed(t, "echo new >.env"), packed(t, "echo new >db"), packed(t, `printf '/data\n/.env\n' >.gitignore`),
	)

	if got := h.sh("git -C app status --porcelain --untracked-files=all"); got != "?? .gitignore\n" {
		t.Errorf("Git would add:\n%s", got)
	}
	got := h.sh("cd app; cat .env.replaced-*/.env data.replaced-*/data/db .gitignore.replaced-*/.gitignore.replaced")
	if want := "old\nold\n/.env\n/data\n"; got != want {
		t.Errorf("the previous files have %q, want %q", got, want)
	}
}

func TestNestedPaths(t *testing.T) {
	const restored = "app/config=new app/media/photo=new"
	for name, tt := range map[string]struct{ before, want string }{
		"missing":    {"", restored},
		"only outer": {"mkdir app; echo old >app/config", "app.replaced-STAMP/app/config=old " + restored},
		"both": {
			"mkdir -p app/media; echo old | tee app/config app/media/photo",
			"app.replaced-STAMP/app/config=old app/config=new app/media.replaced-STAMP/media/photo=old app/media/photo=new",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, tt.before)
			h.restore([]Path{{Name: "app/media"}, {Name: "app", Skipped: []string{"app/media"}}},
				packed(t, "echo new >photo"), packed(t, "echo new >config; mkdir media"))
			h.wantFiles(tt.want)
		})
	}
}

func TestPathsThatPassLinks(t *testing.T) {
	for name, tt := range map[string]struct {
		before string
		outer  Path
		saved  string // in outer
		inner  string
		want   string
	}{
		"a link in the archive": {
			"mkdir outside", Path{Name: "app"}, "ln -s ../outside sub", "app/sub/data", "app/sub/data/db=inner",
		},
		"a link in a read-only path": {
			"mkdir app disk; ln -s ../disk app/data",
			Path{Name: "app", ReadOnly: true, Skipped: []string{"app/data"}},
			"echo outer >config", "app/data", "app/config=outer disk/db=inner",
		},
		"a link to a part of the other": {
			"mkdir -p app/v2; ln -s app/v2 current",
			Path{Name: "app"},
			"mkdir v2; echo outer | tee config v2/db", "current",
			"app/config=outer app/v2/db=inner",
		},
		"a link to the other": {"mkdir app; ln -s app alias", Path{Name: "app"}, "echo outer >db", "alias", "app/db=outer"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, tt.before)
			h.restore([]Path{tt.outer, {Name: tt.inner}}, packed(t, tt.saved), packed(t, "echo inner >db"))
			h.wantFiles(tt.want)
		})
	}
}

const variedTree = `mkdir -p dir/empty; echo text >dir/file; ln dir/file link; ln -s /etc/passwd symlink; mkfifo pipe
	echo name >$'latin-\xe9'; truncate -s 64M sparse; echo end >>sparse; chmod 750 .; chmod 2770 dir; chmod 600 link
	touch -d 2020-01-01 dir/empty .`

func TestFilesAreIdentical(t *testing.T) {
	source, data := pack(t, variedTree)
	for _, before := range []string{"", "mkdir -p data/dir; echo old | tee data/other data/dir/a.log"} {
		h := newHost(t, before)
		h.restore([]Path{{Name: "data", Exclude: []string{"*.log"}}}, data)

		got := h.describe(h.root + "/data")
		delete(got, "/dir/a.log")
		if diff := cmp.Diff(h.describe(source), got); diff != "" {
			t.Errorf("after %q (-saved +restored):\n%s", before, diff)
		}
	}
}

func TestEqual(t *testing.T) {
	data := packed(t, variedTree)
	for change, want := range map[string]bool{
		"true":                    true,
		"touch link; echo >a.log": true,
		"cp --sparse=never sparse a; mv a sparse": true,
		"echo TEXT >link":                         false,
		"echo >new":                               false,
		"rm pipe":                                 false,
		"chmod 700 dir/empty":                     false,
		"chmod 700 .":                             false,
		"ln -sf /etc/group symlink":               false,
		"cp -p link a; mv a link":                 false,
		"echo x | dd of=sparse bs=1M seek=9 conv=notrunc": false,
	} {
		t.Run(change, func(t *testing.T) {
			h := newHost(t, "mkdir data; cd data; "+variedTree+"; "+change)
			s, err := h.begin(Path{Name: "data", Exclude: []string{"*.log"}})
			h.check(err)
			defer s.Close()

			if got, err := s.Equal(t.Context(), 0, bytes.NewReader(data)); got != want || err != nil {
				t.Errorf("Equal = %v, %v, want %v", got, err, want)
			}
		})
	}
}

func TestEqualFile(t *testing.T) {
	for text, want := range map[string]bool{"new": true, "old": false} {
		h := newHost(t, "echo "+text+" >.env; echo >other")
		s, err := h.begin(Path{Name: ".env", File: true})
		h.check(err)
		if got, err := s.Equal(t.Context(), 0, bytes.NewReader(packed(t, "echo new >.env"))); got != want || err != nil {
			t.Errorf("with %q: Equal = %v, %v", text, got, err)
		}
		s.Close()
	}
}

func TestRefusedPaths(t *testing.T) {
	h := newHost(t, "ln -s /etc/cron.d system; ln -s skein own; mkdir data outside; ln -s ../outside data/link")
	for want, paths := range map[string][]Path{
		"/etc/cron.d belongs to the operating system":  {{Name: "/etc/cron.d"}},
		"/usr/bin/env belongs to the operating system": {{Name: "/usr/bin/env", File: true, Project: "/usr"}},
		"/ belongs to the operating system":            {{Name: "/"}},
		"which leads to /etc/cron.d, belongs":          {{Name: h.root + "/system"}},
		"is in skein's data directory":                 {{Name: h.root + "/own/raft"}},
		"is not a clean, absolute path":                {{Name: h.root + "/data/../outside"}},
		"leads out of":                                 {{Name: h.root + "/data"}, {Name: h.root + "/data/link/in"}},
	} {
		_, err := h.Begin(t.Context(), Request{Paths: paths})
		h.wantError(err, want)
	}
}

func TestProjectInSystemTreeIsReported(t *testing.T) {
	s, err := newHost(t, "").Begin(t.Context(), Request{Paths: []Path{{Name: "/etc/stacks/shop/data", Project: "/etc/stacks/shop"}}})
	if err != nil || !s.States[0].InSystemTree {
		t.Fatalf("got %+v, %v", s, err)
	}
	s.Close()
}

func TestDataDirectoryStays(t *testing.T) {
	h := newHost(t, "mkdir -p srv/skein; echo old | tee srv/skein/log srv/file")
	h.cfg.DataDir = h.root + "/srv/skein"
	h.restore([]Path{{Name: "srv"}}, packed(t, "mkdir skein; echo new | tee file skein/log skein/key"))
	h.wantFiles("srv.replaced-STAMP/srv/file=old srv/file=new srv/skein/log=old")
}

func TestRefusedArchivesChangeNothing(t *testing.T) {
	whole := packed(t, "echo new >db")
	for want, tt := range map[string]struct {
		paths []Path
		data  []byte
	}{
		"damaged":          {[]Path{{Name: "data"}}, whole[:len(whole)-8]},
		"one regular file": {[]Path{{Name: "data/db", File: true}}, packed(t, "ln -s /etc/shadow db")},
	} {
		h := newHost(t, "mkdir data; echo old >data/db")
		s, err := h.begin(tt.paths...)
		h.check(err)

		_, err = s.Stage(t.Context(), 0, bytes.NewReader(tt.data))
		h.wantError(err, want)
		s.Close()
		h.wantFiles("data/db=old")
	}
}

func TestSwitchKeepsFilesThatAppearedMeanwhile(t *testing.T) {
	h := newHost(t, "mkdir data")
	s := h.stage([]Path{{Name: "other"}, {Name: "data"}}, packed(t, "echo new >db"), packed(t, "echo new >db"))
	h.sh("echo late >data/db")

	_, err := s.Switch(false)
	if _, unchanged := errors.AsType[UnchangedError](err); !unchanged {
		t.Errorf("got %v, want an UnchangedError", err)
	}
	s.Close()
	h.wantFiles("data/db=late")
}

func TestSwitchRefusesAWriterOnTheHost(t *testing.T) {
	h := newHost(t, "mkdir data")
	file, err := os.Create(h.root + "/data/db")
	h.check(err)
	defer file.Close()

	s := h.stage([]Path{{Name: "data"}}, packed(t, "echo new >db"))
	defer s.Close()
	_, err = s.Switch(true)
	h.wantError(err, "open for writing")
}

func TestHoldCoversEveryNameOfThePath(t *testing.T) {
	h := newHost(t, "mkdir -p app/data; ln -s app/data alias")
	s := h.stage([]Path{{Name: "app/data"}}, packed(t, "echo new >db"))

	for name, held := range map[string]bool{"/app/data": true, "/app/data/sub": true, "/app": true, "/alias": true, "/app/other": false} {
		if err := h.CheckMount(h.root + name); (err != nil) != held || s.Affects(0, h.root+name, true) != held {
			t.Errorf("%s: CheckMount = %v, want held = %v", name, err, held)
		}
	}
	if s.Affects(0, h.root+"/app", false) || !s.Affects(0, h.root+"/app/data", false) || h.CheckMount("/") != nil {
		t.Error("only the readers at or below the path must stop")
	}

	s.Close()
	h.check(h.CheckMount(h.root + "/app/data"))
	h.wantFiles("")
}

func TestPowerCut(t *testing.T) {
	const before = "mkdir data; echo old | tee data/a data/b data/c.log"
	const switched = "data.replaced-STAMP/data/a=old data.replaced-STAMP/data/b=old data/a=new data/c.log=old data/d=new"
	steps := []func(*host, *Session, *entry){
		func(h *host, s *Session, _ *entry) { h.check(s.beginSwitch(true)) },
		func(h *host, _ *Session, e *entry) { h.sh("mkdir -p " + e.Aside + "; mv data/a " + e.Aside) },
		func(h *host, _ *Session, e *entry) { h.check(e.clear()) },
		func(h *host, s *Session, _ *entry) { h.check(h.journal.advance(s.staged, placing)) },
		func(h *host, _ *Session, e *entry) { h.sh("mv " + e.Work + "/data/a data") },
		func(h *host, _ *Session, e *entry) { h.check(h.place(e)) },
		func(h *host, s *Session, _ *entry) { h.check(h.journal.advance(s.staged, placed)) },
		func(h *host, _ *Session, e *entry) { h.sh("rm -r " + e.Work) },
	}

	for done := range len(steps) + 1 {
		t.Run(fmt.Sprint(done), func(t *testing.T) {
			h := newHost(t, before)
			path := Path{Name: "data", Exclude: []string{"*.log"}}
			s := h.stage([]Path{path}, packed(t, "echo new | tee a d"))
			for _, step := range steps[:done] {
				step(h, s, s.staged[0])
			}

			h.boot()
			if held := h.CheckMount(h.root+"/data") != nil; held != s.staged[0].isSwitching() {
				t.Errorf("in the phase %s, held = %v", s.staged[0].Phase, held)
			}
			if restored := h.state(path).Restored; restored != (done > 0) {
				t.Errorf("Restored = %v", restored)
			}
			h.check(h.CheckMount(h.root + "/data"))

			want := switched
			if done == 0 {
				want = "data/a=old data/b=old data/c.log=old"
			}
			h.wantFiles(want)
		})
	}
}

func TestInterruptedSwitchWaitsForItsDisk(t *testing.T) {
	h := newHost(t, "mkdir -p disk/data; echo old >disk/data/db")
	path := Path{Name: "disk/data"}
	h.check(h.stage([]Path{path}, packed(t, "echo new >db")).beginSwitch(true))
	h.sh("mv disk unmounted; mkdir disk")

	h.boot()
	h.recover()
	h.wantError(h.CheckMount(h.root+"/disk/data"), "mount its disk")

	h.sh("rmdir disk; mv unmounted disk")
	h.recover()
	h.check(h.CheckMount(h.root + "/disk/data"))
	h.wantFiles("disk/data.replaced-STAMP/data/db=old disk/data/db=new")
}

func TestRestoreSupersedesASwitchWithoutItsCopy(t *testing.T) {
	h := newHost(t, "mkdir data; echo old >data/db")
	h.check(h.stage([]Path{{Name: "data"}}, packed(t, "echo lost >db")).beginSwitch(true))
	h.sh("rm -r " + workPrefix + "*")

	h.boot()
	h.restore([]Path{{Name: "data"}}, packed(t, "echo new >db"))
	h.check(h.CheckMount(h.root + "/data"))
	h.wantFiles("data.replaced-STAMP/data/db=old data/db=new")
}

func TestLacksDisk(t *testing.T) {
	for _, tt := range []struct {
		then, now string
		want      bool
	}{
		{"/", "/", false},
		{"/", "/srv", false},
		{"/mnt/big", "/mnt/big", false},
		{"/srv", "/srv/shop", false},
		{"/mnt/big", "/", true},
		{"/mnt/big", "/mnt", true},
	} {
		if got := (&entry{Disk: tt.now}).lacksDisk(tt.then); got != tt.want {
			t.Errorf("from %s to %s: got %v", tt.then, tt.now, got)
		}
	}
}
