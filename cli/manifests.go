package cli

import (
	"bytes"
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
)

// A manifest is what goes to the server. Several files are sent as one, so that
// all of them are applied or none; parts remembers which line began which.
type manifest struct {
	data  []byte
	name  string
	parts []part

	// Of a Compose file alone: what it became, and which objects and warnings have been told of.
	project   *compose.Manifest
	documents []compose.Document
	told      map[string]bool
	excused   map[string]bool // optional dependencies that have failed, which apply does not wait for
}

type part struct {
	name string // of a project: the one line that it was made of
	line int    // of its first line in the whole, from 1
}

// severalFiles stands for the name of a manifest made of several files; errors
// come back with it in front of the line.
const severalFiles = "manifests"

var severalLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:` + severalFiles + `:|, first on line )(\d+)`) })

// fileLines are the lines on which the parts begin.
func (m *manifest) fileLines() []int32 {
	var lines []int32
	for _, p := range m.parts {
		lines = append(lines, int32(p.line)) //nolint:gosec // a manifest has no more lines than bytes, which are few
	}
	return lines
}

// locate puts the file and line of a part back into what the server says.
func (m *manifest) locate(err error) error {
	if len(m.parts) < 2 {
		return err
	}
	f := *explain(err)
	if f.message == "" {
		return err
	}
	f.message = m.located(f.message)
	if m.project != nil {
		f.hint = strings.ReplaceAll(f.hint, "leave spec.replicas out of the manifest", "leave deploy.replicas out of the Compose file")
	}
	return &f
}

// located is what the server says, with the file and line of a part.
func (m *manifest) located(text string) string {
	if len(m.parts) < 2 {
		return text
	}
	return severalLine().ReplaceAllStringFunc(text, func(found string) string {
		line, _ := strconv.Atoi(severalLine().FindStringSubmatch(found)[1])
		for _, p := range slices.Backward(m.parts) {
			if line < p.line {
				continue
			}
			at := fmt.Sprintf("%s:%d", p.name, line-p.line+1)
			if m.project != nil {
				at = p.name
			}
			if strings.HasPrefix(found, ",") {
				return ", first at " + at
			}
			return at
		}
		return found
	})
}

func (m *manifest) locatedAll(texts []string) []string {
	out := make([]string, 0, len(texts))
	for _, text := range texts {
		out = append(out, m.located(text))
	}
	return out
}

// manifestFlags name files of manifests, which [session.readManifests] reads.
func manifestFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "`FILE`, folder, https://…, or - for standard input; may be repeated"},
		&cli.BoolFlag{Name: "recursive", Aliases: []string{"R"}, Usage: "folders with all below them"},
	}
}

// readManifests reads all that -f names; nil when nothing is named.
func (s *session) readManifests(c *cli.Context) (*manifest, error) {
	m, err := s.readManifestsWith(c, nil)
	if err != nil || m == nil || m.project == nil {
		return m, err
	}
	return s.withCurrentJobs(c, m)
}

// readManifestsWith is like readManifests, and inspects the images of a Compose file.
func (s *session) readManifestsWith(c *cli.Context, inspect compose.Inspector) (*manifest, error) {
	var files []string
	for _, name := range separate(c.StringSlice("filename")) {
		found, err := manifestFiles(c, name)
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}
	if len(files) == 0 {
		return nil, nil
	}
	texts := map[string][]byte{}
	for _, name := range files {
		data, err := s.readManifest(c.Context, name)
		if err != nil {
			return nil, err
		}
		texts[name] = data
	}
	if m, err := s.composed(c, files, texts, inspect); m != nil || err != nil {
		return m, err
	}
	m := &manifest{name: severalFiles}
	var all bytes.Buffer
	for _, name := range files {
		data := texts[name]
		if name == "-" {
			name = "stdin"
		}
		if len(files) == 1 {
			return &manifest{data: data, name: name}, nil
		}
		all.WriteString("---\n")
		m.parts = append(m.parts, part{name: name, line: bytes.Count(all.Bytes(), []byte("\n")) + 1})
		all.Write(data)
		if !bytes.HasSuffix(data, []byte("\n")) {
			all.WriteByte('\n')
		}
	}
	m.data = all.Bytes()
	return m, nil
}

// separate takes apart "a.yaml,b.yaml", unless a file is so called.
func separate(names []string) []string {
	var out []string
	for _, name := range names {
		if _, err := os.Stat(name); err == nil || isURL(name) {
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

// readManifest reads a file, standard input or a URL, as UTF-8.
func (s *session) readManifest(ctx context.Context, name string) ([]byte, error) {
	if isURL(name) {
		return fetch(ctx, name)
	}
	from, said := s.stdin, "stdin"
	if name != "-" {
		said = name
		file, err := os.Open(name)
		if err != nil {
			return nil, unreadable(err)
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
		return nil, unreadable(err)
	}
	if len(data) > maxManifest {
		return nil, usageError("apply it in parts", "%s is larger than %d MB", said, maxManifest>>20)
	}
	return compose.ToUTF8(data), nil
}

func manifestFiles(c *cli.Context, name string) ([]string, error) {
	if name == "-" || isURL(name) {
		return []string{name}, nil
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, unreadable(err)
	}
	if !info.IsDir() {
		return []string{name}, nil
	}
	if err := otherTool(name); err != nil {
		return nil, err
	}
	if found := projectOptions(c, name).Find(); len(found) > 0 {
		for _, file := range found {
			if _, err := os.Stat(file); err != nil {
				return nil, usageError("change or unset COMPOSE_FILE, in the environment or in .env", "COMPOSE_FILE names a file that cannot be read: %s", unreadable(err).message)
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
		return nil, unreadable(err)
	}
	if len(files) == 0 {
		return nil, usageError("", "no manifest (*.yaml, *.yml, *.json) in %s", name)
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
			return usageError(tool.run+" | skein apply -f -", "%s %s (it has a %s): what that makes of it can be applied", folder, tool.what, tool.file)
		}
	}
	return nil
}
