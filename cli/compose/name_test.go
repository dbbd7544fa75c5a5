package compose

import (
	"os"
	"path/filepath"
	"testing"
)

// writeProject writes the given files to a new directory named shop, and returns its path.
func writeProject(t testing.TB, files map[string]string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestProjectNameIgnoresInvalidServices(t *testing.T) {
	const web = "services: {web: {image: web, ports: ['${P}:8080', '${Q:?}:1'], mem_limit: 64q}}\n"
	for name, test := range map[string]struct {
		files   map[string]string
		environ []string
		want    string
	}{
		"from the directory":     {map[string]string{"compose.yaml": web}, nil, "shop"},
		"from the file":          {map[string]string{"compose.yaml": "name: my_app\n" + web}, nil, "my-app"},
		"from a variable":        {map[string]string{"compose.yaml": "name: app-${STAGE}\n" + web, ".env": "STAGE=test\n"}, nil, "app-test"},
		"from the override":      {map[string]string{"compose.yaml": "name: one\n" + web, "compose.override.yaml": "name: two\n"}, nil, "two"},
		"from .env":              {map[string]string{"compose.yaml": "name: one\n" + web, ".env": "COMPOSE_PROJECT_NAME=three\n"}, nil, "three"},
		"from the environment":   {map[string]string{"compose.yaml": "name: one\n" + web}, []string{"COMPOSE_PROJECT_NAME=four"}, "four"},
		"from a second document": {map[string]string{"compose.yaml": web + "---\nname: five\n"}, nil, "five"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeProject(t, test.files)
			got, err := ProjectName(Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Environ: test.environ})
			if err != nil || got != test.want {
				t.Errorf("ProjectName() = %q, %v; want %q", got, err, test.want)
			}
		})
	}
}
