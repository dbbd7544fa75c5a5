package hostrestore

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/volume/xattr"
)

func TestLinkIsRestored(t *testing.T) {
	for name, tt := range map[string]struct {
		before, link, target, rest string
		wantState                  State
		wantLinks, wantFiles       string
	}{
		"an empty host": {
			link: "srv/a/media", target: "../../mnt/media",
			wantLinks: "srv/a/media=../../mnt/media", wantFiles: "mnt/media/film=new",
		},
		"an empty directory in its place": {
			before: "mkdir -p srv/a/media", link: "srv/a/media", target: "ROOT/mnt/media",
			wantLinks: "srv/a/media=ROOT/mnt/media", wantFiles: "mnt/media/film=new",
		},
		"a link that already leads there": {
			before: "mkdir -p srv/a; ln -s mnt/media via; ln -s ../../via srv/a/media", link: "srv/a/media", target: "ROOT/mnt/media",
			wantState: State{Linked: true}, wantLinks: "srv/a/media=../../via via=mnt/media", wantFiles: "mnt/media/film=new",
		},
		"a link to other files": {
			before: "mkdir -p srv/a other; echo old >other/film; ln -s ../../other srv/a/media", link: "srv/a/media", target: "ROOT/mnt/media",
			wantState: State{HasFiles: true},
			wantLinks: "srv/a/media.replaced-STAMP/media=../../other srv/a/media=ROOT/mnt/media", wantFiles: "mnt/media/film=new other/film=old",
		},
		"a directory with other users' files above the project's path": {
			before: "mkdir -p home/ben; echo old >home/ben/mail", link: "home", target: "mnt", rest: "media",
			wantLinks: "home/media=ROOT/mnt/media", wantFiles: "home/ben/mail=old mnt/media/film=new",
		},
		"a parent that is now a link": {
			before: "mkdir -p disk/srv; ln -s disk/srv srv", link: "srv/media", target: "../mnt/media",
			wantLinks: "disk/srv/media=ROOT/mnt/media srv=disk/srv", wantFiles: "mnt/media/film=new",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, tt.before)
			expand := strings.NewReplacer("ROOT", h.root, "STAMP", stamp).Replace
			link := Path{Name: tt.link, Link: &Link{Target: expand(tt.target), Rest: tt.rest}}
			link.Link.UID, link.Link.GID = ownIDs()
			if got := h.state(link); got.Linked != tt.wantState.Linked || got.HasFiles != tt.wantState.HasFiles {
				t.Errorf("state = %+v, want %+v", got, tt.wantState)
			}

			h.restore([]Path{{Name: "mnt/media"}, link, link}, packed(t, "echo new >film"), nil, nil)
			h.wantFiles(tt.wantFiles)
			got := h.sh(`echo -n $(find . -type l -printf '%P=%l\n' | LC_ALL=C sort)`)
			if want := expand(tt.wantLinks); got != want {
				t.Errorf("links = %s, want %s", got, want)
			}
			if !h.state(link).Linked {
				t.Error("a second restore would create the link again")
			}
		})
	}
}

func TestRefusedLinks(t *testing.T) {
	h := newHost(t, "mkdir data outside; ln -s ../outside data/out")
	linkTo := func(name, target string) Path { return Path{Name: name, Link: &Link{Target: target}} }
	for want, paths := range map[string][]Path{
		"which leads to /etc/cron.d, belongs": {linkTo(h.root+"/media", "/etc/cron.d")},
		"/etc/skein-test belongs":             {linkTo("/etc/skein-test", h.root+"/data")},
		"is in skein's data directory":        {linkTo(h.root+"/media", "skein/raft")},
		"would hide its target":               {linkTo(h.root+"/media", "media/films")},
		"would be hidden by":                  {linkTo(h.root+"/media", "outside"), {Name: h.root + "/media/films"}},
		"leads out of":                        {{Name: h.root + "/data"}, linkTo(h.root+"/data/out/link", h.root+"/data")},
	} {
		_, err := h.Begin(t.Context(), Request{Paths: paths})
		h.wantError(err, want)
	}
}

func TestInnerPathIsRestoredByItself(t *testing.T) {
	saved := packed(t, "mkdir -p sub/media; echo saved | tee db app.conf sub/media/photo")
	for inner, want := range map[string]string{
		"sub/media": "app/db=newer app/sub/media/photo=saved",
		"app.conf":  "app/app.conf=saved app/db=newer",
	} {
		t.Run(inner, func(t *testing.T) {
			h := newHost(t, "mkdir app; echo newer >app/db")
			h.restore([]Path{{Name: "app/" + inner, Inner: inner}, {Name: "app"}}, saved)
			h.wantFiles(want)

			s, err := h.begin(Path{Name: "app/" + inner, Inner: inner})
			h.check(err)
			defer s.Close()
			if equal, err := s.Equal(t.Context(), 0, bytes.NewReader(saved)); err != nil || !equal {
				t.Errorf("Equal() = %t, %v after the restore", equal, err)
			}
		})
	}
}

func TestInnerPathDoesNotReduceItsDirectory(t *testing.T) {
	h := newHost(t, "")
	h.restore([]Path{{Name: "app"}, {Name: "app/media", Inner: "media"}}, packed(t, "mkdir media; echo saved | tee db media/photo"))
	h.wantFiles("app/db=saved app/media/photo=saved")
}

func TestInnerPathPassesNoLink(t *testing.T) {
	h := newHost(t, "mkdir -p outside/media; echo old >outside/media/photo")
	for _, inner := range []string{"sub", "sub/media", "missing"} {
		s, err := h.begin(Path{Name: "app/" + inner, Inner: inner})
		h.check(err)
		if _, err := s.Stage(t.Context(), 0, bytes.NewReader(packed(t, "ln -s "+h.root+"/outside sub"))); err == nil {
			t.Errorf("%s was staged", inner)
		}
		s.Close()
	}
	h.wantFiles("outside/media/photo=old")
}

func TestParentsGetTheirACLs(t *testing.T) {
	// This is user::rwx,user:1000:rwx,group::---,mask::rwx,other::---.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x07\x00\xe8\x03\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	h := newHost(t, "")
	plain := Directory{Mode: 0o770}
	plain.UID, plain.GID = ownIDs()
	shared := plain
	shared.AccessACL = []byte(acl)
	shared.DefaultACL = []byte(acl)
	h.restore([]Path{{Name: "shop/sub/data", Parents: []Directory{shared, plain}}}, packed(t, "echo new >db"))

	for dir, want := range map[string]string{"shop": acl, "shop/sub": "", "shop/sub/data": ""} {
		for _, name := range []string{accessACL, defaultACL} {
			if got, _ := xattr.Get(h.root+"/"+dir, name); got != want {
				t.Errorf("%s of %s = %q, want %q", name, dir, got, want)
			}
		}
	}
}

func ownIDs() (uid, gid uint32) { return uint32(os.Getuid()), uint32(os.Getgid()) }
