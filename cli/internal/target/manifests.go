package target

import (
	"bytes"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Refs returns the objects in m or, if m is nil, the objects that the arguments name. A kind
// without a name stands for all objects of that kind.
func Refs(s *cmdutil.Session, c *cli.Context, m *manifest.Manifest, namespace string) ([]*skeinv1.ObjectRef, error) {
	if m == nil {
		return resource.ParseRefs(c.Args().Slice(), namespace)
	}
	if c.Args().Present() {
		return nil, clierr.UnexpectedArg(c, c.Args().First())
	}
	return manifest.Refs(s, m, namespace)
}

// ReadManifests reads the files given with -f. It returns nil if there are none.
func ReadManifests(s *cmdutil.Session, c *cli.Context) (*manifest.Manifest, error) {
	m, err := ReadManifestsWith(s, c, nil)
	if err != nil || m == nil || m.Project == nil {
		return m, err
	}
	if m, err = variables.WithCurrentFiles(c.Context, projectflags.Parse(s, c), m); err != nil {
		return nil, err
	}
	return jobs.WithCurrentNames(c.Context, projectflags.Parse(s, c), m)
}

// ReadManifestsWith is like ReadManifests, but inspects the images of a Compose file with inspect.
func ReadManifestsWith(s *cmdutil.Session, c *cli.Context, inspect compose.Inspector) (*manifest.Manifest, error) {
	var files []string
	for _, name := range manifest.SplitNames(c.StringSlice("filename")) {
		found, err := manifest.Files(c, name)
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
		data, err := manifest.ReadFile(c.Context, s, name)
		if err != nil {
			return nil, err
		}
		texts[name] = data
	}
	if m, err := convert.Files(c.Context, projectflags.Parse(s, c), files, texts, inspect); m != nil || err != nil {
		return m, err
	}
	m := &manifest.Manifest{Name: manifest.MultiFileName}
	var all bytes.Buffer
	for _, name := range files {
		data := texts[name]
		if name == "-" {
			name = "stdin"
		}
		if len(files) == 1 {
			return &manifest.Manifest{Data: data, Name: name}, nil
		}
		all.WriteString("---\n")
		m.Parts = append(m.Parts, manifest.Part{Name: name, Line: bytes.Count(all.Bytes(), []byte("\n")) + 1})
		all.Write(data)
		if !bytes.HasSuffix(data, []byte("\n")) {
			all.WriteByte('\n')
		}
	}
	m.Data = all.Bytes()
	return m, nil
}

// DefaultToComposeFile selects the Compose file of the working directory, if there is one and -f is not set.
func DefaultToComposeFile(c *cli.Context) error {
	if c.IsSet("filename") || len(manifest.ComposeOptions(c, ".").Find()) == 0 {
		return nil
	}
	return c.Set("filename", ".")
}
