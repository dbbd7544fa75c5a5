package cli

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestTypeChecksOnOtherPlatforms finds code that does not compile for macOS or Windows. A build for
// each takes a minute with an empty cache, so only the nightly tier does that.
func TestTypeChecksOnOtherPlatforms(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("single-threaded, so there is nothing for the race detector to find")
	}
	for goos, goarch := range map[string]string{"darwin": "arm64", "windows": "amd64"} {
		t.Run(goos, func(t *testing.T) {
			list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Standard", "./skein")
			list.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
			var stderr strings.Builder
			list.Stderr = &stderr
			out, err := list.Output()
			if err != nil {
				t.Fatalf("go list: %v\n%s", err, &stderr)
			}

			// "go list" prints each package after its dependencies.
			checked := map[string]*types.Package{"unsafe": types.Unsafe}
			files := token.NewFileSet()
			for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
				p := sourcePackage{checked: checked}
				if err := decoder.Decode(&p); err != nil {
					t.Fatal(err)
				}
				if checked[p.ImportPath] == nil {
					checked[p.ImportPath] = p.typeCheck(t, files, goarch)
				}
			}
		})
	}
}

// A sourcePackage is the output of "go list" for one package. It implements types.Importer.
type sourcePackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
	Standard   bool

	checked map[string]*types.Package // includes all dependencies
}

func (p sourcePackage) Import(path string) (*types.Package, error) {
	if vendored, ok := p.ImportMap[path]; ok {
		path = vendored
	}
	return p.checked[path], nil
}

func (p sourcePackage) typeCheck(t *testing.T, files *token.FileSet, goarch string) *types.Package {
	t.Helper()
	var syntax []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		syntax = append(syntax, file)
	}

	config := types.Config{Importer: p, Sizes: types.SizesFor("gc", goarch), IgnoreFuncBodies: p.Standard}
	result, err := config.Check(p.ImportPath, files, syntax, nil)
	if err != nil {
		t.Fatal(err)
	}
	return result
}
