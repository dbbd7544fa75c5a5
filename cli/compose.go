package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
)

// projectFlags are of verbs that take Compose files.
func projectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "of a Compose file: `NAME` of the project, which is its namespace"},
		&cli.StringSliceFlag{Name: "profile", Usage: "of a Compose file: with the services of the profile `NAME`; may be repeated"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "of a Compose file: `FILE` with its variables, in place of .env; may be repeated"},
	}
}

// projectOptions are how the Compose files of a folder are found and read.
func projectOptions(c *cli.Context, folder string) compose.Options {
	return compose.Options{Folder: folder, Profiles: c.StringSlice("profile"), Environ: os.Environ(), EnvFiles: c.StringSlice("env-file"), Root: "/"}
}

// namedFolder is the folder whose Compose files a command line is about: the only one that -f names, or
// without -f the current one. It is "" where -f names files.
func namedFolder(c *cli.Context) string {
	files := c.StringSlice("filename")
	if len(files) == 0 {
		return "."
	}
	if info, err := os.Stat(files[0]); len(files) == 1 && err == nil && info.IsDir() {
		return files[0]
	}
	return ""
}

// nodeFlag is of verbs that apply Compose files.
func nodeFlag() cli.Flag {
	return &cli.StringFlag{Name: "node", Usage: "of a Compose file: `NAME` of the node that has the folders it mounts, like /srv/media; their services run there, now and later"}
}

func (s *session) convertCommand() *cli.Command {
	return &cli.Command{
		Name:      "convert",
		Category:  groupChange,
		Usage:     "print the manifest that a Compose file becomes",
		ArgsUsage: "[-f FILE]",
		UsageText: `skein convert                                 the Compose file of this folder
skein convert -f compose.yaml
skein convert -f compose.yaml > app.yaml      to go on with Kubernetes' objects
skein convert -f compose.yaml -f compose.prod.yaml -p shop
curl … | skein convert -f - -p shop`,
		Description: "It needs no cluster, so it cannot inspect images. \"skein apply -f compose.yaml\" applies the same objects, plus the digests, VOLUMEs and HEALTHCHECKs of the images. See docs/compose.md.",
		Flags:       append(append(manifestFlags(), projectFlags()...), nodeFlag()),
		Action: func(c *cli.Context) error {
			if len(c.StringSlice("filename")) == 0 && len(projectOptions(c, ".").Find()) > 0 {
				if err := c.Set("filename", "."); err != nil {
					return err
				}
			}
			manifest, err := s.readManifestsWith(c, nil)
			switch {
			case err != nil:
				return err
			case manifest == nil:
				return missing(c, "a Compose file")
			case manifest.project == nil:
				var invalid compose.Refusals
				if len(manifest.parts) == 0 && errors.As(compose.CheckSyntax(manifest.name, manifest.data), &invalid) {
					return refusals(invalid)
				}
				return usageError("\"skein apply\" takes it as it is", "%s is no Compose file", manifest.name)
			}
			if node := c.String("node"); node != "" {
				if manifest, err = manifest.onNode(node); err != nil {
					return err
				}
			}
			for _, one := range manifest.project.External {
				fmt.Fprintf(s.stderr, "warning: %s: %s: skein -n %s %s\n", clean(one.At), clean(strings.Replace(one.Text, "and not there", "and has to be there", 1)),
					manifest.project.Project, clean(strings.TrimPrefix(one.Hint, "skein ")))
			}
			s.warnUnbuilt(c, manifest.project)
			if names := manifest.project.Secrets(); len(names) > 0 {
				fmt.Fprintf(s.stderr, "warning: whoever has this output can read the files in its Secrets, which are encoded, not encrypted: %s\n", clean(strings.Join(names, ", ")))
			}
			fmt.Fprintln(s.stderr, `note: images are not inspected, so the output lacks their digests, VOLUMEs and HEALTHCHECKs; "skein apply -f FILE --dry-run -o yaml" includes them`)
			_, err = s.stdout.Write(manifest.data)
			return err
		},
	}
}

// composed converts the Compose files among what -f names, nil if there are none.
func (s *session) composed(c *cli.Context, files []string, texts map[string][]byte, inspect compose.Inspector) (*manifest, error) {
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
		return nil, usageError("apply them one after the other", "%s is a Compose file, and %s is none", ours[0], others)
	}
	name := c.String("project-name")
	if name == "" && s.inOne {
		name = c.String("namespace")
	}
	options := projectOptions(c, namedFolder(c))
	options.Name, options.Inspect = name, inspect
	options.Scale = map[string]int{}
	for _, one := range numbered(c.StringSlice("scale")) { // manifest.checkScale reports errors
		options.Scale[one.name] = max(one.replicas, 0)
	}
	if c.Command.Name != "convert" {
		options.Stored = s.storedFunc(c)
	}
	options.Files, options.Texts = projectFiles(ours, texts)
	return s.convert(c.Context, options)
}

// projectFiles are the files of a project, and the texts of those that are on no disk. Addresses
// are without passwords, as they are shown and remembered.
func projectFiles(files []string, texts map[string][]byte) (names []string, given map[string][]byte) {
	given = map[string][]byte{}
	for _, name := range files {
		text := texts[name]
		if address, err := url.Parse(name); err == nil && isURL(name) {
			name = address.Redacted()
			given[name] = text
		} else if name == compose.Stdin {
			given[name] = text
		}
		names = append(names, name)
	}
	return names, given
}

func (s *session) convert(ctx context.Context, options compose.Options) (*manifest, error) {
	project, err := compose.Convert(ctx, options)
	var refused compose.Refusals
	var inspection *compose.InspectError
	switch {
	case errors.As(err, &inspection):
		return nil, inspection.Err
	case errors.As(err, &refused):
		return nil, refusals(refused)
	case err != nil:
		return nil, unreadable(err)
	}
	for _, note := range project.Warnings {
		fmt.Fprintf(s.stderr, "warning: %s\n", clean(note.String()))
	}
	documents, err := project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(project, documents), nil
}

// joined is the manifest of some documents of a project.
func joined(project *compose.Manifest, documents []compose.Document) *manifest {
	m := &manifest{name: severalFiles, project: project, documents: documents}
	var all bytes.Buffer
	for i, document := range documents {
		if i > 0 {
			all.WriteString("---\n")
		}
		m.parts = append(m.parts, part{name: document.At, line: bytes.Count(all.Bytes(), []byte("\n")) + 1})
		all.Write(document.Text)
	}
	m.data = all.Bytes()
	return m
}
