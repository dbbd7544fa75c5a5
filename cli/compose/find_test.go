package compose

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestFindMatchesDockerCompose(t *testing.T) {
	dir := writeProject(t, map[string]string{
		"compose.yaml": "services: {web: {image: web}}\n", "compose.override.yaml": "services: {more: {image: more}}\n",
		"base.yml": "services: {base: {image: \"base:${TAG}\"}}\n", "deploy/prod.yml": "services: {prod: {image: \"prod:${TAG}\"}}\n",
		"one/.env": "COMPOSE_FILE=../base.yml:../deploy/prod.yml\nTAG=v1\n", "other.env": "COMPOSE_FILE=base.yml\nTAG=v2\nCOMPOSE_PROJECT_NAME=named\n",
		"comma/.env": "COMPOSE_FILE=../base.yml,../compose.yaml\nCOMPOSE_PATH_SEPARATOR=,\n",
	})
	t.Chdir(dir)
	for name, test := range map[string]struct {
		options Options
		files   []string
		images  []string
		project string
	}{
		"default name with override":         {Options{Dir: "."}, []string{"compose.yaml"}, []string{"more", "web"}, "shop"},
		"COMPOSE_FILE disables the override": {Options{Dir: ".", Environ: []string{"COMPOSE_FILE=compose.yaml"}}, []string{"compose.yaml"}, []string{"web"}, "shop"},
		"two files in COMPOSE_FILE": {
			Options{Dir: ".", Environ: []string{"COMPOSE_FILE=base.yml:deploy/prod.yml", "TAG=v3"}},
			[]string{"base.yml", "deploy/prod.yml"},
			[]string{"base:v3", "prod:v3"},
			"shop",
		},
		"COMPOSE_FILE and variables from .env": {
			Options{Dir: "one"}, []string{"base.yml", "deploy/prod.yml"}, []string{"base:v1", "prod:v1"}, "shop",
		},
		"custom separator": {Options{Dir: "comma"}, []string{"base.yml", "compose.yaml"}, []string{"base:", "web"}, "shop"},
		"explicit env file": {
			Options{Dir: ".", EnvFiles: []string{"other.env"}}, []string{"base.yml"}, []string{"base:v2"}, "named",
		},
		"COMPOSE_ENV_FILES": {
			Options{Dir: ".", Environ: []string{"COMPOSE_ENV_FILES=other.env"}}, []string{"base.yml"}, []string{"base:v2"}, "named",
		},
	} {
		t.Run(name, func(t *testing.T) {
			options := test.options
			options.Files = options.Find()
			if !slices.Equal(options.Files, test.files) {
				t.Fatalf("Find() = %q, want %q", options.Files, test.files)
			}
			manifest, err := Convert(t.Context(), options)
			if err != nil {
				t.Fatal(err)
			}
			var images []string
			for _, o := range manifest.Objects {
				if o.Service == "" {
					continue
				}
				spec := o.Fields["spec"].(object)["template"].(object)["spec"].(object)
				images = append(images, spec["containers"].([]any)[0].(object)["image"].(string))
			}

			slices.Sort(images)
			if !slices.Equal(images, test.images) {
				t.Errorf("images = %q, want %q", images, test.images)
			}
			if name, err := ProjectName(options); err != nil || name != test.project || manifest.Project != test.project {
				t.Errorf("ProjectName() = %s, manifest.Project = %s, error %v; want %s", name, manifest.Project, err, test.project)
			}
		})
	}
	if found := (Options{Dir: "deploy", Environ: []string{"COMPOSE_FILE=base.yml"}}).Find(); found != nil {
		t.Errorf("Find() = %q, want nil: COMPOSE_FILE applies only to the working directory", found)
	}
	if _, err := Convert(t.Context(), Options{Dir: ".", Files: []string{"compose.yaml"}, EnvFiles: []string{"none.env"}}); err == nil {
		t.Errorf("got no error for a missing env file in %s", filepath.Base(dir))
	}
}
