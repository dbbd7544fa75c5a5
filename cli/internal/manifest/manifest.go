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
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Manifest is the input sent to the server. Several files are concatenated so that they are applied
// atomically; Parts records where each one starts.
type Manifest struct {
	Data  []byte
	Name  string
	Parts []Part

	// These fields are set only for a Compose file. Project and Documents are the result of the
	// conversion. Warned holds the objects and warnings that have already been printed.
	Project   *compose.Manifest
	Documents []compose.Document
	Warned    map[string]bool
	// Base identifies the accepted project that has supplied the digests. It is empty if that is unknown.
	Base string
	// Reconvert converts the same files for the cluster's present state. It keeps the images that were built.
	Reconvert func(context.Context) (*Manifest, error)

	awaited []*skeinv1.Applied // set by Apply, for WarnSurvival
}

type Part struct {
	Name string // file name; for a project, the source file and line
	Line int    // first line in Data, counting from 1
}

// MultiFileName is the name of a manifest that combines several files. In server errors, it appears
// as the file name in front of the line number.
const MultiFileName = "manifests"

var multiFileLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:` + MultiFileName + `:|, first on line )(\d+)`) })

// Locate rewrites the line numbers in a server error so that they refer to the original files.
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
		f.Message = compose.NameOptions(f.Message)
		f.Hint = strings.ReplaceAll(f.Hint, "leave spec.replicas out of the manifest", "omit deploy.replicas from the Compose file")
	}
	return &f
}

// LocateText rewrites the line numbers in a server message so that they refer to the original
// files.
func (m *Manifest) LocateText(text string) string {
	if len(m.Parts) < 2 {
		return text
	}
	return multiFileLine().ReplaceAllStringFunc(text, func(found string) string {
		line, _ := strconv.Atoi(multiFileLine().FindStringSubmatch(found)[1])
		for _, p := range slices.Backward(m.Parts) {
			if line < p.Line {
				continue
			}
			position := fmt.Sprintf("%s:%d", p.Name, line-p.Line+1)
			if m.Project != nil {
				position = p.Name
			}
			if strings.HasPrefix(found, ",") {
				return ", first at " + position
			}
			return position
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

// SplitNames splits comma-separated names such as "a.yaml,b.yaml", unless a file has that exact
// name.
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

// maxManifestBytes is the server's size limit for a manifest. Input is read only up to this limit,
// because the server would reject more and a pipe may never end.
const maxManifestBytes = 16 << 20

// ReadFile reads a file, standard input or a URL, as UTF-8.
func ReadFile(ctx context.Context, s *cmdutil.Session, name string) ([]byte, error) {
	if IsURL(name) {
		return fetch(ctx, name)
	}
	from := s.Stdin
	displayName := "stdin"
	if name != "-" {
		displayName = name
		file, err := os.Open(name)
		if err != nil {
			return nil, clierr.Unreadable(err)
		}
		defer file.Close()
		from = file
	}
	return readText(from, displayName)
}

// readText reads text and converts it to UTF-8.
func readText(from io.Reader, displayName string) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(from, maxManifestBytes+1))
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	if len(data) > maxManifestBytes {
		return nil, clierr.Usage("split the manifest into smaller files", "%s is larger than %d MiB", displayName, maxManifestBytes>>20)
	}
	return textutil.Decode(data), nil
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
	if err := rejectTemplates(name); err != nil {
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

// rejectTemplates rejects a Kustomize or Helm directory, which must be rendered first.
func rejectTemplates(dir string) error {
	kustomize := fmt.Sprintf("kubectl kustomize %[1]s | skein apply -f -, or kustomize build %[1]s", dir)
	for _, tool := range []struct{ file, description, run string }{
		{"kustomization.yaml", "is a Kustomize directory", kustomize},
		{"kustomization.yml", "is a Kustomize directory", kustomize},
		{"Kustomization", "is a Kustomize directory", kustomize},
		{"Chart.yaml", "is a Helm chart", "helm template NAME " + dir},
	} {
		if _, err := os.Stat(filepath.Join(dir, tool.file)); err == nil {
			return clierr.Usage(tool.run+" | skein apply -f -", "%s %s (it has a %s) and must be rendered before it can be applied", dir, tool.description, tool.file)
		}
	}
	return nil
}

// ComposeOptions returns the options for finding and reading the Compose files in dir.
func ComposeOptions(c *cli.Context, dir string) compose.Options {
	return compose.Options{Dir: dir, Profiles: c.StringSlice("profile"), Environ: os.Environ(), EnvFiles: c.StringSlice("env-file"), Root: "/"}
}

// Print prints a manifest instead of sending it.
func Print(s *cmdutil.Session, c *cli.Context, document []byte, format string) error {
	if !c.Bool("dry-run") {
		return clierr.Usage("add --dry-run", "-o %s only prints the manifest and requires --dry-run", format)
	}
	var err error
	switch format {
	case "json":
		document, err = output.IndentJSON(document)
	case "yaml":
		document, err = output.ToYAML(document)
	default:
		return clierr.Usage("", "unsupported output format %q: use yaml or json", format)
	}
	if err != nil {
		return err
	}
	_, err = s.Stdout.Write(document)
	return err
}
