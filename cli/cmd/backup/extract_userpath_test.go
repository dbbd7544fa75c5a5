package backup

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// The projects wiki and search are in place, and blog has copies of its files.
const projectObjects = `{"items": [
{"kind": "ProjectPlacement", "metadata": {"namespace": "wiki"}, "spec": {"directory": "/srv/wiki", "home": "/home/ana"},
 "status": {"volumes": [{"path": "/srv/wiki/db", "claim": "dir-db"}, {"path": "/srv/wiki/app.conf", "claim": "file-app-conf", "file": true}]}},
{"kind": "PersistentVolumeClaim", "metadata": {"namespace": "wiki", "name": "outdated", "annotations": {"compose.skein.dev/source": "dir:data"}}},
{"kind": "ProjectPlacement", "metadata": {"namespace": "search"}, "spec": {"directory": "/srv/search"}},
{"kind": "PersistentVolumeClaim", "metadata": {"namespace": "blog", "name": "dir-db", "annotations": {"compose.skein.dev/source": "dir:db"}}},
{"kind": "PersistentVolumeClaim", "metadata": {"namespace": "blog", "name": "dir-theme", "annotations": {"compose.skein.dev/source": "dir:../theme"}}},
{"kind": "Service", "metadata": {"namespace": "blog"}, "spec": {"paths": 1}}
]}`

func TestFindUserPath(t *testing.T) {
	projects, err := readProjectFiles([]byte(projectObjects))
	if err != nil {
		t.Fatal(err)
	}
	part := func(name string, file bool, namespaces ...string) clusterbackup.Part {
		saved := &clusterbackup.SavedPath{Path: name, File: file}
		for _, namespace := range namespaces {
			saved.Uses = append(saved.Uses, clusterbackup.PathUse{Namespace: namespace})
		}
		return clusterbackup.Part{Kind: clusterbackup.HostPath, Path: saved}
	}
	contents := &clusterbackup.Contents{Parts: []clusterbackup.Part{
		part("/srv/wiki/data", false, "wiki", "search"), part("/srv/wiki/data/media", false, "wiki"),
		part("/srv/wiki/.env", true, "wiki"), part("/home/ana/photos", false, "wiki"),
	}}

	photos := contents.Parts[3].Path
	photos.Uses = append(photos.Uses, clusterbackup.PathUse{Namespace: "wiki", Path: "/srv/wiki/album", RealPath: "/home/ana/photos/2026"})

	for written, want := range map[string]string{
		"./data/wiki.db":        "/srv/wiki/data:wiki.db",
		"./data/":               "/srv/wiki/data:",
		"/srv/wiki/data/a":      "/srv/wiki/data:a",
		"./data/media/logo.png": "/srv/wiki/data/media:logo.png",
		".env":                  "/srv/wiki/.env:.env",
		"~/photos/2026":         "/home/ana/photos:2026",
		"./album/a.jpg":         "/home/ana/photos:2026/a.jpg",
		"./app.conf":            "wiki/file-app-conf:app.conf",
		"./db/base":             "blog/dir-db:base wiki/dir-db:base",
		"../theme/style.css":    "blog/dir-theme:style.css",
		"./theme":               "",
		"./database":            "",
		"./.env/below":          "",
	} {
		var got []string
		for _, m := range findUserPath(contents, projects, written) {
			place := m.namespace + "/" + m.claim
			if m.hostPart != nil {
				place = m.hostPart.Path.Path
			}
			got = append(got, place+":"+m.name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s is at %q, want %q", written, got, want)
		}
	}
}

func FuzzFindUserPath(f *testing.F) {
	f.Add(projectObjects, "./db/base")
	f.Fuzz(func(t *testing.T, objects, written string) {
		projects, err := readProjectFiles([]byte(objects))
		if err != nil {
			return
		}
		for _, m := range findUserPath(&clusterbackup.Contents{}, projects, written) {
			if projects[m.namespace] == nil {
				t.Errorf("%q is in the unknown project %q", written, m.namespace)
			}
		}
	})
}
