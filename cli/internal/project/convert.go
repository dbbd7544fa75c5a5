package project

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// Flags are of verbs that take Compose files.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "of a Compose file: `NAME` of the project, which is its namespace"},
		&cli.StringSliceFlag{Name: "profile", Usage: "of a Compose file: with the services of the profile `NAME`; may be repeated"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "of a Compose file: `FILE` with its variables, in place of .env; may be repeated"},
	}
}

// NamedFolder is the folder whose Compose files a command line is about: the only one that -f names, or
// without -f the current one. It is "" where -f names files.
func NamedFolder(c *cli.Context) string {
	files := c.StringSlice("filename")
	if len(files) == 0 {
		return "."
	}
	if info, err := os.Stat(files[0]); len(files) == 1 && err == nil && info.IsDir() {
		return files[0]
	}
	return ""
}

// NodeFlag is of verbs that apply Compose files.
func NodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "node", Usage: "of a Compose file: `NAME` of the node that has the folders it mounts, like /srv/media; their services run there, now and later"}
}

// ConvertFiles converts the Compose files among what -f names, nil if there are none.
func ConvertFiles(s *cmdutil.Session, c *cli.Context, files []string, texts map[string][]byte, inspect compose.Inspector) (*manifest.Manifest, error) {
	others := ""
	var ours []string
	some := slices.ContainsFunc(files, func(name string) bool {
		isCompose, _ := compose.Classify(name, texts[name])
		return isCompose
	})
	for _, name := range files {
		if _, isManifest := compose.Classify(name, texts[name]); some && !isManifest { // an override may have only volumes
			ours = append(ours, name)
		} else {
			others = name
		}
	}
	switch {
	case len(ours) == 0:
		return nil, nil
	case others != "":
		return nil, clierr.Usage("apply them one after the other", "%s is a Compose file, and %s is none", ours[0], others)
	}
	name := c.String("project-name")
	if name == "" && s.NamespaceSet {
		name = c.String("namespace")
	}
	options := manifest.ComposeOptions(c, NamedFolder(c))
	options.Name, options.Inspect = name, inspect
	options.Scale = map[string]int{}
	for _, one := range resource.ParseReplicaCounts(c.StringSlice("scale")) { // manifest.checkScale reports errors
		options.Scale[one.Name] = max(one.Replicas, 0)
	}
	if c.Command.Name != "convert" {
		options.Stored = storedFunc(s, c)
	}
	options.Files, options.Texts = projectFiles(ours, texts)
	return convert(c.Context, s, options)
}

// projectFiles are the files of a project, and the texts of those that are on no disk. Addresses
// are without passwords, as they are shown and remembered.
func projectFiles(files []string, texts map[string][]byte) (names []string, given map[string][]byte) {
	given = map[string][]byte{}
	for _, name := range files {
		text := texts[name]
		if address, err := url.Parse(name); err == nil && manifest.IsURL(name) {
			name = address.Redacted()
			given[name] = text
		} else if name == compose.Stdin {
			given[name] = text
		}
		names = append(names, name)
	}
	return names, given
}

func convert(ctx context.Context, s *cmdutil.Session, options compose.Options) (*manifest.Manifest, error) {
	project, err := compose.Convert(ctx, options)
	var refused compose.Refusals
	var inspection *compose.InspectError
	switch {
	case errors.As(err, &inspection):
		return nil, inspection.Err
	case errors.As(err, &refused):
		return nil, ValidationError(refused)
	case err != nil:
		return nil, clierr.Unreadable(err)
	}
	for _, note := range project.Warnings {
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(note.String()))
	}
	documents, err := project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(project, documents), nil
}

// joined is the manifest of some documents of a project.
func joined(project *compose.Manifest, documents []compose.Document) *manifest.Manifest {
	m := &manifest.Manifest{Name: manifest.MultiFileName, Project: project, Documents: documents}
	var all bytes.Buffer
	for i, document := range documents {
		if i > 0 {
			all.WriteString("---\n")
		}
		m.Parts = append(m.Parts, manifest.Part{Name: document.At, Line: bytes.Count(all.Bytes(), []byte("\n")) + 1})
		all.Write(document.Text)
	}
	m.Data = all.Bytes()
	return m
}
