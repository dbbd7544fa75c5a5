package localfiles

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// migration mounts the subpath sql of the claim app.
const migration = `{"kind": "Job", "metadata": {"name": "migrate-1"}, "spec": {"template": {"spec": {
	"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "app"}}],
	"containers": [{"volumeMounts": [{"name": "v", "subPath": "sql"}]}]}}}}`

// A project is a local directory with sql/1 and index.php, and a fake cluster that has received them.
type project struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.StorageServiceClient
	skeinv1connect.ReleaseFileServiceClient

	t         *testing.T
	cluster   *client.Cluster
	copies    []compose.LocalCopy
	claim     []byte
	job       compose.Object
	volume    string // a directory
	unmanaged bool
}

func newProject(t *testing.T) *project {
	t.Helper()
	p := &project{t: t, copies: []compose.LocalCopy{{Claim: "app", Path: t.TempDir()}}}
	p.cluster = &client.Cluster{ClusterServiceClient: p, StorageServiceClient: p, ReleaseFileServiceClient: p}
	p.check(json.Unmarshal([]byte(migration), &p.job.Fields))
	p.check(os.Mkdir(p.path("sql"), 0o700))
	p.write("sql/1", "one")
	p.write("index.php", "good")
	p.record()
	return p
}

func (p *project) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	if req.GetKind() != "jobs" {
		return &skeinv1.GetResponse{Document: p.claim}, nil
	}
	list, err := json.Marshal(map[string]any{"kind": "List", "items": []any{p.job.Fields}})
	return &skeinv1.GetResponse{Document: list}, err
}

// Patch replaces a Job's metadata, and merges the claim's annotations.
func (p *project) Patch(_ context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if req.GetObject().GetKind() == "job" {
		return &skeinv1.PatchResponse{}, json.Unmarshal(req.GetMergePatch(), &p.job.Fields)
	}

	var claim struct {
		Metadata struct {
			Annotations map[string]string `json:"annotations"`
		} `json:"metadata"`
	}
	json.Unmarshal(p.claim, &claim)
	p.check(json.Unmarshal(req.GetMergePatch(), &claim))
	p.claim, _ = json.Marshal(claim)
	return &skeinv1.PatchResponse{}, nil
}

func (p *project) CheckFiles(_ context.Context, req *skeinv1.CheckFilesRequest) (*skeinv1.CheckFilesResponse, error) {
	resp := &skeinv1.CheckFilesResponse{}
	changed, _ := fileindex.Changes(req.GetFrom(), req.GetTo())
	for _, name := range changed {
		switch sum, _ := sumFile(filepath.Join(p.volume, name)); sum {
		case req.GetTo()[name]:
		case req.GetFrom()[name]:
			resp.Pending = append(resp.Pending, name)
		default:
			return &skeinv1.CheckFilesResponse{Conflict: name}, nil
		}
	}
	return resp, fileindex.Validate(req.GetTo())
}

func (p *project) ListVolumes(context.Context, *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	return &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{{Claim: "app", Phase: "Bound", Mine: !p.unmanaged}}}, nil
}

func (p *project) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) path(name string) string { return filepath.Join(p.copies[0].Path, name) }

func (p *project) write(name, content string) {
	p.check(os.WriteFile(p.path(name), []byte(content), 0o600))
	p.check(os.Chtimes(p.path(name), time.Time{}, time.Now())) // the kernel's own timestamps lag
}

// writeVolume acts as a service.
func (p *project) writeVolume(name, content string) {
	p.check(os.WriteFile(filepath.Join(p.volume, name), []byte(content), 0o600))
}

func (p *project) remove(name string) { p.check(os.RemoveAll(p.path(name))) }

func (p *project) record() {
	state, err := Read(p.copies[0])
	p.check(err)
	p.check(Record(p.t.Context(), p.cluster, "app", state))
	p.volume = p.t.TempDir()
	p.check(os.CopyFS(p.volume, os.DirFS(p.path("."))))
}

func (p *project) edits() (edits []*skeinv1.LocalFiles, warnings string) {
	var stderr strings.Builder
	edits, err := Edits(p.t.Context(), Checker{Session: &cmdutil.Session{Stderr: &stderr}, Cluster: p.cluster}, p.copies)
	p.check(err)
	return edits, stderr.String()
}

// releaseFiles acts as a release that ends before its Job.
func (p *project) releaseFiles() {
	edits, _ := p.edits()
	p.check(pinJobs(p.t.Context(), p.cluster, edits))
	p.record()
}

func TestEdits(t *testing.T) {
	tests := []struct {
		name          string
		change        func(*project)
		want, warning string
	}{
		{"unchanged", func(*project) {}, "nothing", ""},
		{"absent", func(p *project) { p.remove(".") }, "nothing", ""},
		{"edited", func(p *project) { p.write("index.php", "bad") }, "write", ""},
		{"deleted", func(p *project) { p.remove("sql") }, "record", "is missing 1 file (such as sql/1)"},
		{"formerly empty", func(p *project) { p.claim = []byte("{}") }, "write", ""},
		{"too large", func(p *project) {
			p.write("index.php", strings.Repeat("x", fileindex.MaxContent+1))
		}, "nothing", "was not updated: index.php differs"},
		{"conflict", func(p *project) {
			p.write("index.php", "mine")
			p.writeVolume("index.php", "theirs")
		}, "nothing", "index.php has also changed in the volume"},
		{"deleted by a service", func(p *project) {
			p.write("index.php", "mine")
			p.check(os.Remove(filepath.Join(p.volume, "index.php")))
		}, "nothing", "index.php was deleted in the volume"},
		{"database started locally", func(p *project) { p.write("postmaster.pid", "1") }, "nothing", "PostgreSQL is running"},
		{"unreadable during an import", func(p *project) {
			p.check(RecordImport(t.Context(), p.cluster, compose.LocalCopy{Claim: "app", Path: p.path("absent")}))
		}, "record", "was not updated"},
		{"copied without an index", func(p *project) {
			p.claim = []byte(`{"metadata": {"annotations": {"compose.skein.dev/folder": "other"}}}`)
		}, "record", "was not updated"},
		{"unmanaged", func(p *project) {
			p.unmanaged = true
			p.write("index.php", "bad")
		}, "record", "does not manage"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p := newProject(t)
			test.change(p)

			edits, warnings := p.edits()
			got := "write"
			if len(edits) == 0 {
				got = "nothing"
			} else if edits[0].GetRecordOnly() {
				got = "record"
			}
			if got != test.want {
				t.Errorf("got the action %q, want %q", got, test.want)
			}
			if !strings.Contains(warnings, test.warning) || (warnings == "") != (test.warning == "") {
				t.Errorf("got the warnings %q, want %q", warnings, test.warning)
			}
		})
	}
}

func TestEditInLargeDirectoryIsReportedUntilCopied(t *testing.T) {
	for name, enlarge := range map[string]func(*project){
		"bytes": func(p *project) { p.write("cache", strings.Repeat("x", fileindex.MaxContent)) },
		"files": func(p *project) {
			for i := range 300 {
				p.write(fmt.Sprintf("%0200d", i), "")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t)
			enlarge(p)
			p.record()
			apply := func(when, want string) {
				t.Helper()
				edits, got := p.edits()
				if !strings.Contains(got, want) || (got == "") != (want == "") {
					t.Fatalf("%s: got the warnings %q, want %q", when, got, want)
				}
				for _, edit := range edits {
					p.check(Record(t.Context(), p.cluster, "app", State{Checksum: edit.GetChecksum(), Index: edit.GetIndex()}))
				}
				if edited := IsEdited(t.Context(), p.cluster, p.copies[0]); edited != (want != "") {
					t.Fatalf("%s: IsEdited returned %v", when, edited)
				}
			}

			p.writeVolume("sql/1", "newer")
			enlarge(p)
			apply("with new times", "")

			p.write("index.php", "evil")
			apply("after an edit of equal length", "index.php differs")
			apply("at the next apply", "index.php differs")

			p.writeVolume("index.php", "evil")
			apply("after the user has copied it", "")
			p.writeVolume("index.php", "rewritten")
			apply("after a service has changed it", "")
		})
	}
}

func TestJobVersionCoversMountedFiles(t *testing.T) {
	tests := []struct {
		name    string
		change  func(*project)
		current bool
	}{
		{"unchanged", func(*project) {}, true},
		{"added", func(p *project) { p.write("sql/2", "two") }, false},
		{"edited", func(p *project) { p.write("sql/1", "uno") }, false},
		{"added, but blocked by a conflict", func(p *project) {
			p.write("sql/2", "two")
			p.write("index.php", "mine")
			p.writeVolume("index.php", "theirs")
		}, true},
		{"outside the subpath", func(p *project) { p.write("sqlite", "x") }, true},
		{"deleted", func(p *project) { p.remove("sql/1") }, true},
		{"checkout without the directory", func(p *project) { p.copies = nil }, true},
		{"checkouts take turns", func(p *project) {
			p.remove("sql/1")
			p.releaseFiles()
			p.write("sql/1", "one")
		}, true},
		{"releases end before the Job", func(p *project) {
			p.write("sql/2", "two")
			p.releaseFiles()
			p.write("index.php", "better")
			p.releaseFiles()
		}, false},
	}
	annotate := func(p *project, copies []compose.LocalCopy) {
		job, err := newJobFiles(p.cluster, copies).Annotate(t.Context(), p.job)
		p.check(err)
		p.job = job
	}
	creators := map[string]func(*project){
		"released CLI":     func(*project) {},
		"full checkout":    func(p *project) { annotate(p, p.copies) },
		"partial checkout": func(p *project) { annotate(p, nil) },
	}

	for creator, create := range creators {
		for _, test := range tests {
			t.Run(creator+"/"+test.name, func(t *testing.T) {
				p := newProject(t)
				create(p)
				test.change(p)

				got, err := newJobFiles(p.cluster, p.copies).IsCurrent(t.Context(), p.job)
				if err != nil || got != test.current {
					t.Errorf("IsCurrent returned %v and error %v, want %v", got, err, test.current)
				}
			})
		}
	}
}
