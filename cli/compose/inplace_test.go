package compose

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const placedProject = `
services:
  db:
    image: db
    volumes: [./pgdata:/var/lib/data, ./pgdata/wal:/wal, "./db.conf:/etc/db.conf:ro"]
  migrate:
    image: db
    volumes: [./pgdata:/data]
  web:
    image: web
    volumes: ["../media:/media:ro", ~/uploads:/uploads, "/srv/shared:/shared", music:/music]
    devices: [/dev/dri]
    depends_on:
      db: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully}
  cache:
    image: cache
    volumes: ["/etc/localtime:/etc/localtime:ro"]
volumes:
  music: {driver_opts: {type: none, o: bind, device: ./music}}
`

// convertPlaced converts a project in a new directory, which has only the given files.
func convertPlaced(t *testing.T, text string, request *InPlace, stored Stored, files ...string) (*Manifest, error) {
	t.Helper()
	contents := map[string]string{"compose.yaml": text}
	for _, name := range files {
		contents[name] = name
	}

	return Convert(t.Context(), Options{
		Files: []string{filepath.Join(writeProject(t, contents), "compose.yaml")}, Root: t.TempDir(), InPlace: request,
		Stored: func(context.Context, string) (*Stored, error) { return &stored, nil },
		Inspect: func(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
			images := map[string]*Image{}
			for _, r := range requests {
				images[r.Service] = &Image{}
			}
			return images, nil
		},
	})
}

// placeProject returns placedProject as it is first applied, on n1 in /srv/stacks/shop.
func placeProject(t *testing.T) *Manifest {
	t.Helper()
	m, err := convertPlaced(t, placedProject, &InPlace{Node: "n1", Directory: "/srv/stacks/shop", Home: "/home/ana"}, Stored{}, "db.conf", "pgdata/base")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func workloadFields(m *Manifest) map[string]object {
	fields := map[string]object{}
	for _, o := range m.Objects {
		if o.Service != "" {
			fields[o.Service] = o.Fields
		}
	}
	return fields
}

func TestInPlaceGrantsEachBindMount(t *testing.T) {
	t.Parallel()
	m := placeProject(t)

	want := []inplace.Path{
		{Path: "/dev/dri", Device: true},
		{Path: "/home/ana/uploads"},
		{Path: "/srv/shared"},
		{Path: "/srv/stacks/media", ReadOnly: true},
		{Path: "/srv/stacks/shop/db.conf", ReadOnly: true},
		{Path: "/srv/stacks/shop/music"},
		{Path: "/srv/stacks/shop/pgdata"},
		{Path: "/srv/stacks/shop/pgdata/wal"},
	}
	if diff := cmp.Diff(want, m.Placement.Spec.Paths); diff != "" {
		t.Errorf("paths (-want +got):\n%s", diff)
	}
	if got := m.Objects[1].ref(); got != "projectplacement/project" {
		t.Errorf("the second object is %s, want the placement", got)
	}
	if len(m.Claims)+len(m.LocalCopies)+len(m.Files)+len(m.NodePaths) > 0 {
		t.Errorf("got the claims %v, copies %v, files %v and node paths %v, want none", m.Claims, m.LocalCopies, m.Files, m.NodePaths)
	}
	if got := nestedObject(m.Objects[0].Fields, "metadata", "annotations")[hostpaths.AnnotationRequired]; got != "/srv/stacks/shop/music" {
		t.Errorf("got the required paths %q", got)
	}

	for service, want := range map[string]any{"db": "n1", "migrate": "n1", "web": "n1", "cache": nil} {
		template := m.Workload(service).Template()
		if got := nestedObject(template, "spec", "nodeSelector")[hostnameLabel]; got != want {
			t.Errorf("%s is pinned to %v, want %v", service, got, want)
		}
		if nestedObject(template, "metadata", "annotations")[inplace.Annotation] == nil {
			t.Errorf("%s lacks %s", service, inplace.Annotation)
		}
	}
}

func TestLaterApplyElsewhereHasTheSameWorkloads(t *testing.T) {
	t.Parallel()
	first := placeProject(t)

	later, err := convertPlaced(t, placedProject, nil, Stored{Placement: first.Placement})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(workloadFields(first), workloadFields(later)); diff != "" {
		t.Errorf("workloads (-first +later):\n%s", diff)
	}
	if later.PlacementChanged || len(later.Objects) != len(first.Objects)-1 {
		t.Errorf("the placement is applied again, with the new paths %v", later.NewPaths)
	}
}

func TestConvertedPathsBecomeClaims(t *testing.T) {
	t.Parallel()
	first := placeProject(t)
	stored := *first.Placement
	stored.Status.Volumes = []inplace.Volume{
		{Path: "/srv/stacks/shop/pgdata", Claim: "dir-pgdata"},
		{Path: "/srv/stacks/shop/db.conf", Claim: "file-db-conf", File: true},
	}

	m, err := convertPlaced(t, placedProject, nil, Stored{Placement: &stored}, "db.conf")
	if err != nil {
		t.Fatal(err)
	}

	db := m.Workload("db")
	if diff := cmp.Diff(map[string][]string{"dir-pgdata": {".", "wal"}, "file-db-conf": {"db.conf"}}, db.ClaimPaths()); diff != "" {
		t.Errorf("mounts of db (-want +got):\n%s", diff)
	}
	if selector := nestedObject(db.Template(), "spec", "nodeSelector"); selector != nil {
		t.Errorf("db still has the selector %v", selector)
	}
	if diff := cmp.Diff(first.Workload("web").Fields, m.Workload("web").Fields); diff != "" {
		t.Errorf("the move restarts a dependent service:\n%s", diff)
	}
	if got, want := m.Workload("migrate").Name(), first.Workload("migrate").Name(); got != want {
		t.Errorf("the move repeats the migration %s as %s", want, got)
	}
	if !slices.ContainsFunc(m.External, func(e External) bool { return e.Name == "dir-pgdata" }) {
		t.Errorf("a missing claim would go unnoticed: %v", m.External)
	}
	warnings := formatNotes("warning", m.Warnings)
	for _, want := range []string{"./db.conf is not used", `"skein cp"`, "skein volume mirror ", "/db.conf -n ", " --off"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("the warnings lack %q:\n%s", want, warnings)
		}
	}
}

func TestRepeatedInPlaceNeedsNoConvertedFile(t *testing.T) {
	t.Parallel()
	dir := filepath.ToSlash(writeProject(t, map[string]string{"compose.yaml": `services: {web: {image: web, volumes: ["./app.conf:/app.conf:ro"]}}`}))
	stored := &inplace.Placement{Spec: inplace.Spec{Node: "n1", Directory: dir, Paths: []inplace.Path{{Path: dir + "/app.conf", ReadOnly: true}}}}
	stored.Status.Volumes = []inplace.Volume{{Path: dir + "/app.conf", Claim: "file-app-conf", File: true}}

	m, err := Convert(t.Context(), Options{
		Files: []string{dir + "/compose.yaml"}, Root: t.TempDir(), InPlace: &InPlace{},
		Stored: func(context.Context, string) (*Stored, error) { return &Stored{Placement: stored}, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(m.Placed) != 1 || m.Placed[0].Claim != "file-app-conf" {
		t.Errorf("got the mounts %+v, want one of the claim", m.Placed)
	}
}

func TestLaterMountsAreNewPaths(t *testing.T) {
	t.Parallel()
	stored := &inplace.Placement{Spec: inplace.Spec{Node: "n1", Directory: "/srv/shop", Paths: []inplace.Path{{Path: "/srv/shop/conf", ReadOnly: true}}}}

	m, err := convertPlaced(t, `services: {web: {image: web, volumes: ["./conf:/conf", "./logs:/logs:ro"]}}`, nil, Stored{Placement: stored})
	if err != nil {
		t.Fatal(err)
	}

	want := []inplace.Path{{Path: "/srv/shop/conf"}, {Path: "/srv/shop/logs", ReadOnly: true}}
	if !slices.Equal(m.Placement.Spec.Paths, want) || len(m.NewPaths) != 2 {
		t.Errorf("got the paths %v, of which %v are new; want %v", m.Placement.Spec.Paths, m.NewPaths, want)
	}
	if !stored.Spec.Paths[0].ReadOnly {
		t.Error("the stored placement was modified")
	}
}

func TestAnotherNodeGetsAWarning(t *testing.T) {
	t.Parallel()
	stored := &inplace.Placement{Spec: inplace.Spec{Node: "n1", Directory: "/srv/shop"}}

	m, err := convertPlaced(t, `services: {web: {image: web, volumes: ["./data:/data"]}}`, &InPlace{Node: "n2"}, Stored{Placement: stored})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(m.Warnings); !strings.Contains(got, "those on node n1 are not copied") {
		t.Errorf("got the warnings %s", got)
	}
}

func TestInPlaceRefusals(t *testing.T) {
	t.Parallel()
	copied := Stored{Claims: []StoredClaim{{Name: "dir-data", Annotations: map[string]string{SourceAnnotation: "dir:data"}}}}
	for _, tt := range []struct {
		keys   string
		stored Stored
		want   string
	}{
		{`volumes: [./data:/data]`, copied, "keeps the data of ./data in persistentvolumeclaim/dir-data"},
		{`volumes: [./app.conf:/etc/app.conf]`, Stored{}, "app.conf does not exist"},
		{`volumes: [./data:/data], deploy: {placement: {constraints: [node.hostname == n2]}}`, Stored{}, "its bind mounts are on node n1"},
		{`devices: [/srv/disk]`, Stored{}, "cannot use /srv/disk"},
	} {
		_, err := convertPlaced(t, "services: {web: {image: web, "+tt.keys+"}}", &InPlace{Node: "n1"}, tt.stored, "data/order")
		if !errors.As(err, new(Refusals)) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want a refusal with %q", tt.keys, err, tt.want)
		}
	}
}

func TestOrdinaryProjectStillNeedsItsFiles(t *testing.T) {
	t.Parallel()
	_, err := convertPlaced(t, `services: {web: {image: web, volumes: ["./app.conf:/etc/app.conf:ro"]}}`, nil, Stored{})
	if err == nil || !strings.Contains(err.Error(), "app.conf does not exist") {
		t.Errorf("got %v, want a refusal of the missing file", err)
	}
}

func TestNewPlacementMountsRecoveredClaims(t *testing.T) {
	t.Parallel()
	const project = `services: {web: {image: web, volumes: [./db/data:/data, ./logs:/logs]}}`
	adopted := StoredClaim{Name: "old", Annotations: map[string]string{SourceAnnotation: "dir:db/data"}}
	undeleted := StoredClaim{Name: "dir-db-data-2"}
	deleted := StoredClaim{Name: "dir-db-data", Deleted: true}

	for _, tt := range []struct {
		name   string
		claims []StoredClaim
		files  []string
		want   string // the claim of ./db/data, or a part of the refusal
	}{
		{"adopted", []StoredClaim{adopted}, nil, "old"},
		{"undeleted", []StoredClaim{deleted, undeleted}, nil, "dir-db-data-2"},
		{"still deleted", []StoredClaim{deleted}, nil, "is in the deleted persistentvolumeclaim/dir-db-data"},
		{"moved back", []StoredClaim{deleted}, []string{"db/data/order"}, "in place"},
		{"in both places", []StoredClaim{undeleted}, []string{"db/data/order"}, "the local files may be outdated"},
		{"in two claims", []StoredClaim{adopted, undeleted}, nil, "in another claim"},
		{"unrelated", []StoredClaim{{Name: "dir-db"}}, nil, "in place"},
	} {
		m, err := convertPlaced(t, project, &InPlace{Node: "n1"}, Stored{Claims: tt.claims}, tt.files...)
		got := "in place"
		switch {
		case err != nil:
			got = err.Error()
		case len(m.Placement.Spec.InitialVolumes) == 1:
			got = m.Placed[0].Claim
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}

	m, err := convertPlaced(t, project, nil, Stored{Claims: []StoredClaim{{Name: "dir-db-data"}}})
	if err != nil || !slices.Contains(m.Volumes(), "dir-db-data") {
		t.Errorf("a plain apply does not use the undeleted claim: %v", err)
	}
}
