package hostdata

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestLoss(t *testing.T) {
	// Each sequence starts with an empty directory. The agent restarts after every step.
	for steps, want := range map[string]string{
		"unplug create start":                                 "none",
		"write delete":                                        "none",
		"write unplug":                                        "missing",
		"write unplug create start write":                     "missing",
		"write unplug plug":                                   "none",
		"write unplug restore start":                          "none",
		"write unplug create start write cover plug":          "returned",
		"write unplug create start write cover plug start":    "none",
		"write unplug create write cover plug unplug uncover": "missing",
		"write unplug create start accept":                    "none",
		"write unplug create accept write cover":              "missing",
	} {
		t.Run(steps, func(t *testing.T) {
			base := t.TempDir()
			dir := filepath.Join(base, "photos")
			open := func() *Tracker { return Open(filepath.Join(base, "records"), "boot", slog.New(slog.DiscardHandler)) }
			now := time.Unix(1000, 0)
			var accepted int64
			actions := map[string]func() error{
				"create":  func() error { return os.Mkdir(dir, 0o700) },
				"write":   func() error { return os.WriteFile(dir+"/one", nil, 0o600) },
				"delete":  func() error { return os.Remove(dir + "/one") },
				"unplug":  func() error { return os.Rename(dir, dir+".disk") },
				"plug":    func() error { return os.Rename(dir+".disk", dir) },
				"cover":   func() error { return os.Rename(dir, dir+".below") },
				"uncover": func() error { return os.Rename(dir+".below", dir) },
				"restore": func() error { return os.CopyFS(dir, os.DirFS(dir+".disk")) },
			}

			for step := range strings.FieldsSeq("create " + steps) {
				now = now.Add(time.Minute)
				switch step {
				case "start":
					open().Mounted(dir, "app")
				case "accept":
					accepted = now.Unix()
				default:
					if err := actions[step](); err != nil {
						t.Fatal(err)
					}
				}
				open().Observe(dir, now)
				open().Accept(dir, accepted)
			}

			got := "none"
			if loss, lost := open().Loss(dir, "app"); loss.Returned {
				got = "returned"
			} else if lost {
				got = "missing"
			}
			if got != want {
				t.Errorf("got the loss %q, want %q", got, want)
			}
		})
	}
}

func TestBootForgetsOnlyTemporaryPaths(t *testing.T) {
	file := filepath.Join(t.TempDir(), "records")
	log := slog.New(slog.DiscardHandler)
	for path, want := range map[string]bool{"/tmp/transcode": false, "/mnt/ram": false, "/mnt/photos": true} {
		lost := record{Data: identity{Inode: 2}, Missing: true, InMemory: path == "/mnt/ram"}
		Open(file, "first", log).update(path, func(r *record) { *r = lost })
		if _, got := Open(file, "second", log).Loss(path, "app"); got != want {
			t.Errorf("%s: lost = %v, want %v", path, got, want)
		}
	}
}

func TestFilesBelowAMountPointAreNotTheData(t *testing.T) {
	onDisk := sighting{id: identity{Inode: 2}, hasData: true, resolved: "/mnt/disk/photos", disk: "/mnt/disk"}
	for _, tt := range []struct {
		name, resolved, disk string
		want                 bool
	}{
		{"the disk is not mounted", "/mnt/disk/photos", "/", true},
		{"a new disk is mounted there", "/mnt/disk/photos", "/mnt/disk", false},
		{"the directory has its own disk", "/mnt/disk/photos", "/mnt/disk/photos", false},
		{"a link leads to another place", "/srv/photos", "/", false},
	} {
		var r record
		r.observe(onDisk, time.Unix(1000, 0))
		r.observe(sighting{id: identity{Inode: 3}, hasData: true, resolved: tt.resolved, disk: tt.disk}, time.Unix(2000, 0))
		if r.Missing != tt.want {
			t.Errorf("%s: vanished = %t, want %t", tt.name, r.Missing, tt.want)
		}

		r.observe(onDisk, time.Unix(3000, 0))
		if tt.want && r.Missing {
			t.Errorf("%s: the disk's return was not noticed", tt.name)
		}
	}
}

func TestFindVanishedNoticesALossThatNoPodHasObserved(t *testing.T) {
	base := t.TempDir()
	dir := filepath.Join(base, "shop", "data")
	if err := os.MkdirAll(dir+"/orders", 0o700); err != nil {
		t.Fatal(err)
	}
	tracker := Open("", "boot", slog.New(slog.DiscardHandler))
	tracker.Observe(dir, time.Now())
	if got := tracker.FindVanished(base, time.Now()); got != "" {
		t.Fatalf("%s has vanished before its disk was unplugged", got)
	}

	if err := os.Rename(dir, dir+".disk"); err != nil {
		t.Fatal(err)
	}
	for within, want := range map[string]string{base: dir, dir: dir, dir + "2": ""} {
		if got := tracker.FindVanished(within, time.Now()); got != want {
			t.Errorf("FindVanished(%s) = %q, want %q", within, got, want)
		}
	}
}

func TestExpectedPathHasVanishedUntilItHasFiles(t *testing.T) {
	tracker := Open("", "boot", slog.New(slog.DiscardHandler))
	withFiles := t.TempDir()
	empty := t.TempDir()
	missing := empty + "-missing"
	if err := os.WriteFile(withFiles+"/db", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]bool{withFiles: false, empty: true, missing: true} {
		tracker.Expect(path, time.Now())
		if got := tracker.HasVanished(path); got != want {
			t.Errorf("HasVanished(%s) = %v, want %v", path, got, want)
		}
	}

	tracker.Forget(func(path string) bool { return path == empty })
	tracker.Observe(empty, time.Now())
	if tracker.HasVanished(empty) || !tracker.HasVanished(missing) {
		t.Error("Forget has not removed exactly the matching record")
	}
}

func TestExpectedPathConcernsTheMountsAboveIt(t *testing.T) {
	for name, end := range map[string]func(tracker *Tracker, dir string) error{
		"files return": func(_ *Tracker, dir string) error { return os.MkdirAll(dir+"/media/photos", 0o700) },
		"user accepts": func(tracker *Tracker, dir string) error {
			tracker.Accept(dir, time.Now().Unix())
			return nil
		},
	} {
		tracker := Open("", "boot", slog.New(slog.DiscardHandler))
		dir := t.TempDir()
		tracker.Expect(dir+"/media", time.Now())
		if loss, _ := tracker.Loss(dir, "pod"); loss.Path != dir+"/media" || !tracker.HasVanished(dir) || tracker.HasVanished("/") {
			t.Errorf("%s: at first, the loss is %+v", name, loss)
		}

		if err := end(tracker, dir); err != nil {
			t.Fatal(err)
		}
		tracker.Observe(dir, time.Now())
		if tracker.HasVanished(dir) {
			t.Errorf("%s: the path has still vanished", name)
		}
	}
}

func TestRejectedDirectoryHasVanishedDespiteItsEntries(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(dir+"/config", 0o700); err != nil {
		t.Fatal(err)
	}
	tracker := Open("", "boot", slog.New(slog.DiscardHandler))
	now := time.Unix(1000, 0)

	tracker.Reject(dir, now)
	tracker.Expect(dir, now)
	if !tracker.HasVanished(dir) {
		t.Error("a container may start on the directory")
	}
	tracker.Accept(dir, now.Unix())
	if tracker.HasVanished(dir) {
		t.Error("the user cannot accept the directory")
	}
}
