package hostfiles

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const testLimit = 100

// A host is a directory that stands for a node's files. Its methods take and return relative paths.
type host struct {
	*testing.T
	root     string
	mounts   map[string]string // file system types by mount point
	vanished string
	lastDisk string
	exclude  []string
	planner  *Planner
}

func newHost(t *testing.T, files ...string) *host {
	t.Parallel()
	h := &host{T: t, root: t.TempDir(), mounts: map[string]string{}}
	h.planner = NewPlanner(Config{
		Node: "n1", DataDir: h.path("agent"), RecordFile: h.path("agent/included.json"), MaxUndecided: testLimit, Mounts: h.mountTable,
		Untrusted: func() ([]string, error) { return []string{h.path("shop/data")}, nil },
		Vanished:  func(string) string { return h.path(h.vanished) },
		LastDisk:  func(string) string { return h.lastDisk },
	})
	for _, name := range append(files, "agent/key") {
		h.write(name, 1)
	}
	return h
}

func (h *host) check(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *host) path(name string) string { return filepath.Join(h.root, name) }

func (h *host) write(name string, size int) {
	h.check(os.MkdirAll(filepath.Dir(h.path(name)), 0o755))
	h.check(os.WriteFile(h.path(name), []byte(strings.Repeat("x", size)), 0o644))
}

func (h *host) mountTable() ([]*mountinfo.Info, error) {
	table := []*mountinfo.Info{{Mountpoint: "/", FSType: "ext4"}}
	for name, kind := range h.mounts {
		table = append(table, &mountinfo.Info{Mountpoint: h.path(name), FSType: kind, Minor: len(table)})
	}
	return table, nil
}

// expect plans the given mounts. A prefix of + or - includes or excludes one, and ? marks a source file.
// ~ marks the path of a service that is down, and ! one that must exist. A suffix of @PROJECT names a project that reads the path.
func (h *host) expect(mounts string, want ...string) *skeinv1.PlanPathsResponse {
	h.Helper()
	req := &skeinv1.PlanPathsRequest{Exclude: h.exclude}
	for mount := range strings.FieldsSeq(mounts) {
		name, project, readOnly := strings.Cut(strings.TrimLeft(mount, "+-?~!"), "@")
		if !filepath.IsAbs(name) {
			name = h.path(name)
		}
		isSource := mount[0] == '?'
		r := &skeinv1.RequestedPath{Use: &skeinv1.HostPathUse{Namespace: project, Path: name, ReadOnly: readOnly, Source: isSource}, Directory: "/"}
		r.Optional = isSource || mount[0] == '~'
		r.MustExist = mount[0] == '!'
		if mount[0] == '+' || mount[0] == '-' {
			r.Chosen = new(mount[0] == '+')
		}
		req.Paths = append(req.Paths, r)
	}
	plan, err := h.planner.Plan(h.Context(), req)
	h.check(err)

	var got []string
	add := func(format string, args ...any) {
		got = append(got, strings.ReplaceAll(fmt.Sprintf(format, args...), h.root+"/", ""))
	}
	for _, p := range plan.GetPaths() {
		add("save %s for %d, without %s", p.GetPath().GetPath(), len(p.GetPath().GetUses()), p.GetPath().GetSkipped())
	}
	for _, p := range plan.GetMissing() {
		add("miss %s: %s", p.GetPath(), p.GetReason())
	}
	for _, p := range plan.GetOmitted() {
		if p.GetUndecided() {
			add("ask about %s", p.GetPath())
		} else {
			add("omit %s: %s", p.GetPath(), p.GetReason())
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		h.Errorf("plan for %q (-want +got):\n%s", mounts, diff)
	}
	return plan
}

func TestSharedAndNestedPathsAreSavedOnce(t *testing.T) {
	h := newHost(t, "shop/data/a", "shop/compose.yaml", "shop-old/a", "wiki/compose.yaml")
	h.expect("shop/data shop shop-old shop/data ?shop/compose.yaml ?wiki/compose.yaml ?wiki/.env",
		"save shop for 4, without []", "save shop-old for 1, without []", "save wiki/compose.yaml for 1, without []")
}

func TestPathOfAnotherProjectIsSavedSeparately(t *testing.T) {
	h := newHost(t, "stacks/shop/data/a", "stacks/shop/compose.yaml")
	h.expect("stacks@browser stacks/shop/data ?stacks/shop/compose.yaml",
		"save stacks for 1, without [stacks/shop/compose.yaml stacks/shop/data]",
		"save stacks/shop/compose.yaml for 1, without []", "save stacks/shop/data for 1, without []")

	// A project that can write to the outer path shares the inner one.
	h.expect("stacks stacks/shop/data@shop", "save stacks for 1, without [stacks/shop/data]", "save stacks/shop/data for 2, without []")
}

func TestPathsThatAreLeftOut(t *testing.T) {
	h := newHost(t, "nas/a", "cache/a", "logs/a", "shop/tmp/a", "shop/a")
	h.mounts["nas"] = "nfs4"
	h.exclude = []string{"logs"}
	h.expect("/ /etc/passwd /var/run/docker.sock agent nas -cache logs shop -shop/tmp",
		"save shop for 1, without [shop/tmp]",
		"omit /: it belongs to the operating system",
		"omit /etc/passwd: it belongs to the operating system",
		"omit agent: it is in skein's data directory",
		"omit cache: the Compose file excludes it",
		"omit logs: it matches --exclude",
		"omit nas: it is on a network file system (nfs4)",
		"omit shop/tmp: the Compose file excludes it")

	h.expect("+nas cache -cache", "save cache for 2, without []", "save nas for 1, without []")
}

func TestSourceMustBeASmallFile(t *testing.T) {
	newHost(t, "home/ana/key").expect("?home")
}

func TestLargePathNeedsADecision(t *testing.T) {
	h := newHost(t, "media/config/a", "photos/a")
	h.write("media/film", testLimit+1)
	h.expect("media media/config photos", "save media/config for 1, without []", "save photos for 1, without []", "ask about media")
	h.expect("media -media", "omit media: the Compose file of a project excludes it")

	h.write("photos/many", testLimit+1)
	h.expect("photos +media", "save media for 1, without []", "save photos for 1, without []")
}

func TestExcludedFilesAndBackupsDoNotCount(t *testing.T) {
	h := newHost(t, "data/usb/"+clusterbackup.MarkFile)
	h.write("data/usb/packs/a", testLimit)
	h.write("data/a.log", testLimit)
	h.exclude = []string{"*.log"}
	h.expect("data", "save data for 1, without []")
}

func TestDisksBelowAPathAreSavedSeparately(t *testing.T) {
	h := newHost(t, "mnt/a", "mnt/disk/a", "mnt/nas/a", "mnt/ram/a")
	h.mounts = map[string]string{"mnt/disk": "xfs", "mnt/nas": "cifs", "mnt/ram": "tmpfs"}
	h.expect("mnt", "save mnt for 1, without [mnt/disk mnt/nas mnt/ram]", "save mnt/disk for 1, without []",
		"omit mnt/nas: it is on a network file system (cifs)")

	h.mounts = nil
	h.check(os.Remove(h.path("mnt/disk/a")))
	h.expect("mnt", "save mnt for 1, without [mnt/disk]", "miss mnt/disk: it had files, and has vanished")
}

func TestVanishedPathIsMissing(t *testing.T) {
	h := newHost(t, "disk/data/a", "deleted/a", "queue/a", "replaced/a")
	h.mounts["disk"] = "ext4"
	h.expect("disk/data deleted queue never",
		"save deleted for 1, without []", "save disk/data for 1, without []", "save queue for 1, without []")

	h.mounts = nil
	h.vanished = "replaced"
	for _, name := range []string{"disk/data/a", "deleted", "queue/a"} {
		h.check(os.RemoveAll(h.path(name)))
	}
	h.expect("disk/data deleted queue replaced", "save queue for 1, without []",
		"miss deleted: it had files, and has vanished", "miss disk/data: it had files, and has vanished",
		"miss replaced: it had files, and has vanished")
}

func TestLinks(t *testing.T) {
	h := newHost(t, "shop/data/a", "disk/db/a", "private/key")
	h.check(os.Symlink(h.path("disk/db"), h.path("shop/db")))
	h.check(os.Symlink(h.path("private"), h.path("shop/data/in")))
	h.check(os.Symlink("/etc", h.path("etc")))

	h.expect("shop shop/db shop/data/in etc", "save disk/db for 1, without []", "save shop for 1, without [shop/data/in shop/db]",
		"miss shop/data/in: the symbolic link shop/data/in leads out of shop/data, which containers can write to",
		"omit /etc: it belongs to the operating system")
}

// linksOf lists the links of uses as PATH>TARGET+REST.
func (h *host) linksOf(uses []*skeinv1.HostPathUse) string {
	var links []string
	for _, use := range uses {
		for _, l := range use.GetLinks() {
			links = append(links, l.GetPath()+">"+l.GetTarget()+"+"+l.GetRest())
		}
	}
	return strings.ReplaceAll(strings.Join(links, " "), h.root+"/", "")
}

func TestPathThatIsSharedThroughLinksIsSavedOnce(t *testing.T) {
	h := newHost(t, "mnt/media/x/film", "srv/a/compose.yaml")
	h.check(os.Symlink("../../mnt/media", h.path("srv/a/media")))
	h.check(os.Symlink(h.path("srv"), h.path("stacks")))
	h.check(os.Symlink("srv/a/media", h.path("chain")))

	plan := h.expect("srv/a/media mnt/media@b", "save mnt/media for 2, without []")
	saved := plan.GetPaths()[0].GetPath()
	if got := h.linksOf(saved.GetUses()); got != "srv/a/media>../../mnt/media+" {
		t.Errorf("links = %s", got)
	}
	if diff := cmp.Diff([]string{h.path("mnt/media"), h.path("srv/a/media")}, Names(saved)); diff != "" {
		t.Errorf("names (-want +got):\n%s", diff)
	}

	h.expect("srv/a/media mnt/media/x@b", "save mnt/media for 1, without [mnt/media/x]", "save mnt/media/x for 2, without []")
	h.expect("-srv/a/media mnt/media@b", "save mnt/media for 2, without []")

	plan = h.expect("chain stacks/a/media/x", "save mnt/media for 2, without []")
	want := "chain>mnt/media+ stacks>srv+a/media srv/a/media>../../mnt/media+x"
	if got := h.linksOf(plan.GetPaths()[0].GetPath().GetUses()); got != want {
		t.Errorf("links = %s, want %s", got, want)
	}

	plan = h.expect("-srv/a/media", "omit mnt/media: the Compose file excludes it")
	if h.linksOf(plan.GetOmitted()[0].GetUses()) == "" {
		t.Error("the link to an excluded path is lost")
	}

	h.check(os.Remove(h.path("srv/a/media")))
	h.expect("srv/a/media", "miss srv/a/media: it had files, and has vanished")
}

func TestPatternsMatchTheMountedName(t *testing.T) {
	h := newHost(t, "disk[1]/a")
	h.write("disk[1]/cache/large", testLimit+1)
	h.check(os.Symlink("disk[1]", h.path("data")))

	h.exclude = []string{h.path("data/cache")}
	h.expect("data", "save disk[1] for 1, without []")
	h.exclude = []string{h.path("data")}
	h.expect("data", "omit disk[1]: it matches --exclude")
}

func TestRestoredPathNeedsNoDecision(t *testing.T) {
	h := newHost(t)
	h.write("photos/many", testLimit+1)
	h.check(h.planner.Include(map[string]string{h.path("photos"): "/"}))
	h.expect("photos", "save photos for 1, without []")
}

func TestDiskIsMissedByTheFirstBackup(t *testing.T) {
	h := newHost(t)
	h.expect("!disk/required", "miss disk/required: it does not exist")

	h.vanished = "disk/data"
	h.lastDisk = "/"
	h.expect("~disk/data")
	h.lastDisk = h.path("disk")
	h.expect("~disk/data", "miss disk/data: it had files, and has vanished")
}

func TestOpenRefusesALinkThatHasAppeared(t *testing.T) {
	h := newHost(t, "private/key")
	h.check(os.Symlink(h.path("private"), h.path("data")))

	_, err := Open(&skeinv1.PlannedHostPath{Path: &skeinv1.SavedHostPath{Path: h.path("data"), MountPoint: "/"}})
	if err == nil {
		t.Error("Open() followed the link")
	}
}
