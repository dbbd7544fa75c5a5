// Package manifest reads manifests from files and URLs, applies them, and maps server messages back
// to source lines.
package manifest

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
)

// A Manifest is what goes to the server. Several files are sent as one, so that
// all of them are applied or none; parts remembers which line began which.
type Manifest struct {
	Data  []byte
	Name  string
	Parts []Part

	// Of a Compose file alone: what it became, and which objects and warnings have been told of.
	Project   *compose.Manifest
	Documents []compose.Document
	Warned    map[string]bool
	Excused   map[string]bool // optional dependencies that have failed, which apply does not wait for
}

type Part struct {
	Name string // of a project: the one line that it was made of
	Line int    // of its first line in the whole, from 1
}

// MultiFileName stands for the name of a manifest made of several files; errors
// come back with it in front of the line.
const MultiFileName = "manifests"

var severalLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:` + MultiFileName + `:|, first on line )(\d+)`) })

// FileLines are the lines on which the parts begin.
func (m *Manifest) FileLines() []int32 {
	var lines []int32
	for _, p := range m.Parts {
		lines = append(lines, int32(p.Line)) //nolint:gosec // a manifest has no more lines than bytes, which are few
	}
	return lines
}

// Locate puts the file and line of a part back into what the server says.
func (m *Manifest) Locate(err error) error {
	if len(m.Parts) < 2 {
		return err
	}
	f := *clierr.From(err)
	if f.Message == "" {
		return err
	}
	f.Message = m.LocateText(f.Message)
	if m.Project != nil {
		f.Hint = strings.ReplaceAll(f.Hint, "leave spec.replicas out of the manifest", "leave deploy.replicas out of the Compose file")
	}
	return &f
}

// LocateText is what the server says, with the file and line of a part.
func (m *Manifest) LocateText(text string) string {
	if len(m.Parts) < 2 {
		return text
	}
	return severalLine().ReplaceAllStringFunc(text, func(found string) string {
		line, _ := strconv.Atoi(severalLine().FindStringSubmatch(found)[1])
		for _, p := range slices.Backward(m.Parts) {
			if line < p.Line {
				continue
			}
			at := fmt.Sprintf("%s:%d", p.Name, line-p.Line+1)
			if m.Project != nil {
				at = p.Name
			}
			if strings.HasPrefix(found, ",") {
				return ", first at " + at
			}
			return at
		}
		return found
	})
}

func (m *Manifest) LocateAll(texts []string) []string {
	out := make([]string, 0, len(texts))
	for _, text := range texts {
		out = append(out, m.LocateText(text))
	}
	return out
}

// SplitNames takes apart "a.yaml,b.yaml", unless a file is so called.
func SplitNames(names []string) []string {
	var out []string
	for _, name := range names {
		if _, err := os.Stat(name); err == nil || IsURL(name) {
			out = append(out, name)
			continue
		}
		out = append(out, strings.Split(name, ",")...)
	}
	return out
}

// maxManifest is what a server takes at once, in bytes. To send it more would be
// in vain, and a pipe may have no end.
const maxManifest = 4 << 20

// ReadFile reads a file, standard input or a URL, as UTF-8.
func ReadFile(ctx context.Context, s *cmdutil.Session, name string) ([]byte, error) {
	if IsURL(name) {
		return fetch(ctx, name)
	}
	from, said := s.Stdin, "stdin"
	if name != "-" {
		said = name
		file, err := os.Open(name)
		if err != nil {
			return nil, clierr.Unreadable(err)
		}
		defer file.Close()
		from = file
	}
	return readText(from, said)
}

// readText reads a text as people and their editors save it: PowerShell's ">" and
// Notepad's "Unicode" write UTF-16, others a byte-order mark.
func readText(from io.Reader, said string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(from, maxManifest+1))
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	if len(data) > maxManifest {
		return nil, clierr.Usage("apply it in parts", "%s is larger than %d MB", said, maxManifest>>20)
	}
	return compose.ToUTF8(data), nil
}

func Files(c *cli.Context, name string) ([]string, error) {
	if name == "-" || IsURL(name) {
		return []string{name}, nil
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	if !info.IsDir() {
		return []string{name}, nil
	}
	if err := otherTool(name); err != nil {
		return nil, err
	}
	if found := ComposeOptions(c, name).Find(); len(found) > 0 {
		for _, file := range found {
			if _, err := os.Stat(file); err != nil {
				return nil, clierr.Usage("change or unset COMPOSE_FILE, in the environment or in .env", "COMPOSE_FILE names a file that cannot be read: %s", clierr.Unreadable(err).Message)
			}
		}
		return found, nil
	}
	var files []string
	err = filepath.WalkDir(name, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != name && !c.Bool("recursive"):
			return filepath.SkipDir
		case !entry.IsDir() && slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(path))):
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	if len(files) == 0 {
		return nil, clierr.Usage("", "no manifest (*.yaml, *.yml, *.json) in %s", name)
	}
	return files, nil
}

// otherTool refuses a folder that only makes manifests when another program has
// worked on it.
func otherTool(folder string) error {
	kustomize := fmt.Sprintf("kubectl kustomize %[1]s | skein apply -f -, or kustomize build %[1]s", folder)
	for _, tool := range []struct{ file, what, run string }{
		{"kustomization.yaml", "is for kustomize", kustomize},
		{"kustomization.yml", "is for kustomize", kustomize},
		{"Kustomization", "is for kustomize", kustomize},
		{"Chart.yaml", "is a chart of Helm", "helm template NAME " + folder},
	} {
		if _, err := os.Stat(filepath.Join(folder, tool.file)); err == nil {
			return clierr.Usage(tool.run+" | skein apply -f -", "%s %s (it has a %s): what that makes of it can be applied", folder, tool.what, tool.file)
		}
	}
	return nil
}

// ComposeOptions are how the Compose files of a folder are found and read.
func ComposeOptions(c *cli.Context, folder string) compose.Options {
	return compose.Options{Folder: folder, Profiles: c.StringSlice("profile"), Environ: os.Environ(), EnvFiles: c.StringSlice("env-file"), Root: "/"}
}

// Print prints what run would send.
func Print(s *cmdutil.Session, c *cli.Context, document []byte, format string) error {
	if !c.Bool("dry-run") {
		return clierr.Usage("add --dry-run", "-o %s prints the manifest and runs nothing", format)
	}
	var err error
	switch format {
	case "json":
		document, err = output.IndentJSON(document)
	case "yaml":
		document, err = output.ToYAML(document)
	default:
		return clierr.Usage("", "there is no output format %q here: want yaml or json", format)
	}
	if err != nil {
		return err
	}
	_, err = s.Stdout.Write(document)
	return err
}
