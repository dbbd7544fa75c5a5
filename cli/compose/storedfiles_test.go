package compose

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// withFiles returns options that let the converter read the files of the last apply.
func (e *memoryEnv) withFiles(options Options) Options {
	options.Stored = func(context.Context, string) (*Stored, error) { return &Stored{}, nil }
	options.StoredFiles = func(ctx context.Context, namespace string) (files, workloads []Object, err error) {
		workloads, err = e.Workloads(ctx, namespace)
		return slices.DeleteFunc(slices.Clone(e.objects), func(o Object) bool { return !o.holdsFiles() }), workloads, err
	}
	return options
}

func fileRefs(m *Manifest) (refs []string) {
	for _, o := range m.Objects {
		if o.holdsFiles() {
			refs = append(refs, o.ref())
		}
	}
	slices.Sort(refs)
	return refs
}

func TestSharedFilesAreVersioned(t *testing.T) {
	t.Parallel()
	files := map[string]string{"own": "1", "shared": "1", "config": "1", "compose.yaml": `
services:
  migrate: {image: app, volumes: ["./shared:/shared:ro"]}
  task: {image: app, configs: [config], x-skein: {schedule: "@daily"}}
  web:
    image: app
    configs: [config]
    volumes: ["./shared:/shared:ro", "./own:/own:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
configs: {config: {file: config}}
`}
	env := &memoryEnv{t: t}
	env.apply(files, Options{}) // as an older build does

	var m *Manifest
	for _, step := range []struct{ edit, replaced, names string }{
		{"nothing", "", "configmap/config secret/own secret/shared"},
		{"own", "", "configmap/config secret/own secret/shared"},
		{"shared", "migrate web", "configmap/config secret/own secret/shared-HASH"},
		{"config", "task web", "configmap/config-HASH secret/own secret/shared-HASH"},
		{"nothing", "", "configmap/config-HASH secret/own secret/shared-HASH"},
		{"shared", "migrate web", "configmap/config-HASH secret/own secret/shared-HASH"},
	} {
		files[step.edit] += "+"
		var replaced, names []string
		m, replaced = env.apply(files, env.withFiles(Options{}))
		for _, ref := range fileRefs(m) {
			names = append(names, versionSuffix().ReplaceAllString(ref, "-HASH"))
		}
		if strings.Join(replaced, " ") != step.replaced || strings.Join(names, " ") != step.names {
			t.Errorf("editing %s changes the templates of %v and gives %v, want %q and %q", step.edit, replaced, names, step.replaced, step.names)
		}
		if diff := cmp.Diff(fileRefs(m), slices.Sorted(slices.Values(m.Workload("web").Mounts()))); diff != "" {
			t.Errorf("after editing %s (-objects +mounts):\n%s", step.edit, diff)
		}
	}

	named, _ := (&memoryEnv{t: t}).apply(files, Options{})
	named.NameFilesAsIn(env.objects)
	if diff := cmp.Diff(fileRefs(m), fileRefs(named)); diff != "" {
		t.Errorf("NameFilesAsIn (-want +got):\n%s", diff)
	}
}

func TestRunDoesNotChangeFilesInPlace(t *testing.T) {
	t.Parallel()
	var names []string
	for range 2 {
		files := map[string]string{"own": "1", "compose.yaml": `services: {web: {image: app, volumes: ["./own:/own:ro"]}}`}
		env := &memoryEnv{t: t}
		env.apply(files, Options{})

		files["own"] = "2"
		m, _ := env.apply(files, env.withFiles(Options{Service: "web"}))
		names = append(names, fileRefs(m)...)
	}
	if names[0] == names[1] {
		t.Errorf("two projects both use %s, want names that depend on their keys", names[0])
	}
}

func TestProjectKeepsItsTimeZone(t *testing.T) {
	t.Parallel()
	files := map[string]string{"compose.yaml": `services: {db: {image: db, volumes: ["/etc/localtime:/etc/localtime:ro", "/etc/timezone:/etc/timezone:ro"]}}`}
	root := writeProject(t, map[string]string{"etc/localtime": "TZif\x00Berlin", "etc/timezone": "Europe/Berlin"})
	for _, name := range []string{"localtime", "timezone"} {
		if err := os.Chmod(filepath.Join(root, "etc", name), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	env := &memoryEnv{t: t}
	laptop, _ := env.apply(files, env.withFiles(Options{Root: root}))

	// The other machine has another localtime, and no timezone.
	if err := os.Rename(filepath.Join(root, "etc/timezone"), filepath.Join(root, "etc/localtime")); err != nil {
		t.Fatal(err)
	}
	ci, replaced := env.apply(files, env.withFiles(Options{Root: root}))
	want := mountedFiles(laptop, "db")
	if got := mountedFiles(ci, "db"); len(replaced) > 0 || len(got) != 2 || !slices.Equal(got, want) {
		t.Errorf("replaced %v and mounted %q, want nothing and %q", replaced, got, want)
	}
}

// mountedFiles returns the sorted contents of the files that a service mounts.
func mountedFiles(m *Manifest, service string) (contents []string) {
	for _, o := range m.Objects {
		if slices.Contains(m.Workload(service).Mounts(), o.ref()) {
			contents = slices.AppendSeq(contents, maps.Values(o.fileData()))
		}
	}
	slices.Sort(contents)
	return contents
}
