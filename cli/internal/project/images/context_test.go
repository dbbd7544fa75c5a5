package images

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/skein-dev/skein/cli/compose"
)

func TestBuildDoesNotGetOldCopiesOfIgnoredPaths(t *testing.T) {
	for _, test := range []struct {
		name, ignore, file string
		refused            string
	}{
		{"restored file", ".env", ".env.replaced-20270110-112000/.env", ".env.replaced-20270110-112000"},
		{"converted directory", "var/db/", "var/db.moved-to-skein-20270110-112000/db/rows", "var/db.moved-to-skein-20270110-112000"},
		{"ignored copy", ".env\n*.replaced-*", ".env.replaced-20270110-112000/.env", ""},
		{"ignored parent", "var", "var/db.replaced-20270110-112000/db/rows", ""},
		{"path that is in the image anyway", ".env", "html.replaced-20270110-112000/html/index.html", ""},
		{"similar name", "notes", "notes.replaced-text", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, fstest.MapFS{".dockerignore": {Data: []byte(test.ignore)}, test.file: {}}); err != nil {
				t.Fatal(err)
			}

			err := checkContext(&compose.Build{Service: "web", Context: dir})
			switch {
			case test.refused == "" && err != nil:
				t.Errorf("the build is refused: %v", err)
			case test.refused != "" && (err == nil || !strings.Contains(err.Error(), test.refused)):
				t.Errorf("error = %v, want one that names %s", err, test.refused)
			}
		})
	}
}

func TestContextWithoutAnIgnoreFileIsAccepted(t *testing.T) {
	for _, context := range []string{t.TempDir(), filepath.Join(t.TempDir(), "missing"), "https://git.test/shop.git#main"} {
		if err := checkContext(&compose.Build{Context: context}); err != nil {
			t.Errorf("%s: %v", context, err)
		}
	}
}
