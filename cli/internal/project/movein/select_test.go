package movein

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func composeContainer(project, service, dir string, running bool) dockerengine.Container {
	return dockerengine.Container{Name: project + "-" + service, State: &container.State{Running: running}, Config: &container.Config{Labels: map[string]string{
		dockerengine.LabelProject: project, dockerengine.LabelService: service,
		dockerengine.LabelWorkingDir: dir, dockerengine.LabelConfigFiles: filepath.Join(dir, "compose.yaml"),
	}}}
}

func TestSelection(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	in := func(name string) string { return filepath.Join(root, name) }
	for _, dir := range []string{"shop", "blog", "old", "a", "b", "new/gone", "other"} {
		writeFile(t, in(dir+"/compose.yaml"), "services: {web: {image: app}}")
	}
	if err := os.Symlink(in("shop"), in("link")); err != nil {
		t.Fatal(err)
	}
	containers := []dockerengine.Container{
		composeContainer("shop", "web", in("shop"), true), composeContainer("shop_test", "web", in("shop"), true),
		composeContainer("blog", "web", in("blog"), true), composeContainer("old", "web", in("old"), false),
		composeContainer("gone", "web", in("gone"), true),
	}
	var records []*dockerproject.Project
	for _, name := range []string{"a", "b"} {
		records = append(records, &dockerproject.Project{Namespace: name, Spec: dockerproject.Spec{
			Phase: dockerproject.InImporting, Node: "n1", Name: name, Directory: in(name), Files: []string{in(name + "/compose.yaml")}, Group: []string{"a", "b"},
		}})
	}

	for name, tc := range map[string]struct {
		opt  options.Options
		want string // the projects, or a part of the error
	}{
		"all that run or are interrupted": {options.Options{}, "a b blog gone shop shop_test"},
		"a stopped project":               {options.Options{ProjectName: "old"}, "old"},
		"by namespace":                    {options.Options{ProjectName: "shop-test"}, "shop_test"},
		"two projects":                    {options.Options{Files: []string{in("blog"), in("old/compose.yaml")}}, "blog old"},
		"one file of two projects":        {options.Options{Files: []string{in("link/compose.yaml")}}, "shop shop_test"},
		"one of those":                    {options.Options{Files: []string{in("shop")}, ProjectName: "shop"}, "shop"},
		"a part of an interrupted group":  {options.Options{Files: []string{in("b")}}, "a b"},
		"a file that was moved":           {options.Options{Files: []string{in("new/gone")}}, "gone"},
		"a project that Docker lacks":     {options.Options{Files: []string{in("other")}}, "Docker has no containers of the project other"},
		"standard input":                  {options.Options{Files: []string{"-"}}, "needs the Compose file on this host"},
		"a profile for all":               {options.Options{Compose: compose.Options{Profiles: []string{"x"}}}, "apply to a single project"},
	} {
		selected, err := selectSources(&tc.opt, "n1", plan.Sources("n1", containers, records))
		var names []string
		for _, s := range selected {
			names = append(names, s.Name)
		}

		if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && strings.Join(names, " ") != tc.want {
			t.Errorf("%s: got %v, %v; want %s", name, names, err, tc.want)
		}
	}
}

func TestFileThatIsGone(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	containers := []dockerengine.Container{composeContainer("shop", "web", root+"/shop", true)}

	_, err := describe(t.Context(), plan.Sources("n1", containers, nil)[0], nil)
	expectFailure(t, err, clierr.ExitFailed, "compose.yaml no longer exists\n"+`restore it, or name its new place with "skein apply --from-docker -p shop -f FILE"`)

	// The relative mounts of the file in its new place still refer to Docker's directory.
	writeFile(t, root+"/copy.yaml", "services: {web: {image: app, volumes: ['./data:/data']}}")
	selected, err := selectSources(&options.Options{ProjectName: "shop", Files: []string{root + "/copy.yaml"}}, "n1", plan.Sources("n1", containers, nil))
	if err != nil {
		t.Fatal(err)
	}
	d, err := describe(t.Context(), selected[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := d.Service("web").Mounts[0].Path; got != root+"/shop/data" {
		t.Errorf("./data is %s", got)
	}
}

func TestFilesAreLoadedAsComposeDid(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "shop")
	writeFile(t, dir+"/compose.yaml", `services:
  web: {image: app, environment: {MODE: "${MODE}"}, volumes: ["${PWD}/data:/data"]}
  worker: {image: app, profiles: [jobs]}
  debugger: {image: app, profiles: [debug]}
`)
	writeFile(t, dir+"/.env", "MODE=development\n")
	writeFile(t, dir+"/live.env", "MODE=live\n")
	containers := []dockerengine.Container{composeContainer("shop", "web", dir, true), composeContainer("shop", "worker", dir, true)}
	if got := applyCommand(plan.Sources("n1", containers, nil)[0]); got != "" {
		t.Errorf("a plain project needs %q", got)
	}

	for _, c := range containers {
		c.Config.Labels[dockerengine.LabelEnvFile] = dir + "/live.env"
	}
	source := plan.Sources("n1", containers, nil)[0]
	d, err := describe(t.Context(), source, []string{"PWD=/root", "COMPOSE_PROFILES=debug"})
	if err != nil {
		t.Fatal(err)
	}

	web := d.Service("web")
	if *web.Env["MODE"] != "live" || web.Mounts[0].Path != dir+"/data" || !slices.Equal(source.Profiles, []string{"jobs"}) || !d.Service("debugger").Inactive {
		t.Errorf("MODE=%s, mounts %v, profiles %v", *web.Env["MODE"], web.Mounts, source.Profiles)
	}
	if got, want := applyCommand(source), "skein apply -f "+dir+"/compose.yaml --profile jobs --env-file "+dir+"/live.env -p shop"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
