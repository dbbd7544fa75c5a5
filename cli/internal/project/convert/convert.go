// Package convert finds the Compose files that a command selects, and runs package compose on them
// with the project's stored state.
package convert

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// Files converts the Compose files among files. It returns nil if there are none.
func Files(ctx context.Context, opt *options.Options, files []string, texts map[string][]byte, inspect compose.Inspector) (*manifest.Manifest, error) {
	nonCompose := ""
	var composeFiles []string
	hasCompose := slices.ContainsFunc(files, func(name string) bool {
		isCompose, _ := compose.Classify(name, texts[name])
		return isCompose
	})
	for _, name := range files {
		if _, isManifest := compose.Classify(name, texts[name]); hasCompose && !isManifest { // an override file may contain only volumes
			composeFiles = append(composeFiles, name)
		} else {
			nonCompose = name
		}
	}
	switch {
	case len(composeFiles) == 0:
		return nil, nil
	case nonCompose != "":
		return nil, clierr.Usage("apply them separately", "%s is a Compose file, but %s is not", composeFiles[0], nonCompose)
	}
	name := opt.ProjectName
	if name == "" && opt.Session.NamespaceSet {
		name = opt.Namespace
	}
	input := opt.Compose
	input.Name = name
	input.Inspect = inspect
	input.Scale = map[string]int{}
	for _, count := range resource.ParseReplicaCounts(opt.Scale) { // projectflags.CheckScale reports errors
		input.Scale[count.Name] = max(count.Replicas, 0)
	}
	if !opt.Offline {
		input.Stored = live.StoredFunc(opt)
	}
	if opt.InPlace && input.InPlace == nil {
		var err error
		input.InPlace, err = placement.Request(ctx, opt)
		if err != nil {
			return nil, err
		}
	}
	inspected := &inspection{inspect: inspect}
	if inspect != nil { // apply and diff; other commands need only the names of the objects
		variables.UseStore(opt, &input)
		input.Inspect = inspected.once
	}
	input.Files, input.Texts = projectFiles(composeFiles, texts)
	if opt.MayCreate && input.InPlace == nil {
		var err error
		input.InPlace, err = defaultPlacement(ctx, opt, input)
		if err != nil {
			return nil, err
		}
	}
	project, err := convertQuietly(ctx, input)
	if err == nil && inspect != nil {
		project, err = askAboutIPv6(ctx, opt, &input, project)
	}
	if err != nil {
		return nil, err
	}
	m, err := report(ctx, opt, project)
	if err != nil {
		return nil, err
	}
	if inspect != nil {
		noteIPv6(opt, project)
	}
	if names := m.Project.ChangedVariables; len(names) > 0 {
		fmt.Fprintf(opt.Session.Stderr, "note: changed variables: %s\n", textutil.Sanitize(strings.Join(names, ", ")))
	}

	inspected.addBase(m, input)
	return m, nil
}

// An inspection has the images of one conversion.
type inspection struct {
	inspect  compose.Inspector
	requests []compose.ImageRequest
	images   map[string]*compose.Image
}

// once is an Inspector that repeats its result for as long as the references stay the same.
func (in *inspection) once(ctx context.Context, requests []compose.ImageRequest) (_ map[string]*compose.Image, err error) {
	same := func(a, b compose.ImageRequest) bool { return a.Service == b.Service && a.Reference == b.Reference }
	if in.images == nil || !slices.EqualFunc(in.requests, requests, same) {
		in.requests = requests
		in.images, err = in.inspect(ctx, requests)
	}
	return in.images, err
}

// addBase sets the Base and the Reconvert function of the manifest that input has produced.
func (in *inspection) addBase(m *manifest.Manifest, input compose.Options) {
	m.Base = in.base()
	m.Reconvert = func(ctx context.Context) (*manifest.Manifest, error) {
		in.images = nil
		project, err := convertQuietly(ctx, input)
		if err != nil {
			return nil, err
		}

		again, err := manifest.FromProject(project)
		if err != nil {
			return nil, err
		}
		in.addBase(again, input)
		return again, nil
	}
}

// base returns the base that all images have, or "".
func (in *inspection) base() string {
	var bases []string
	for _, image := range in.images {
		bases = append(bases, image.Base)
	}
	if len(slices.Compact(bases)) != 1 {
		return ""
	}
	return bases[0]
}

// projectFiles returns the names of a project's files and the contents of those that are not on
// disk. Passwords are redacted from URLs, because the names are displayed and stored.
func projectFiles(files []string, texts map[string][]byte) (names []string, contents map[string][]byte) {
	contents = map[string][]byte{}
	for _, name := range files {
		text := texts[name]
		if address, err := url.Parse(name); err == nil && manifest.IsURL(name) {
			name = address.Redacted()
			contents[name] = text
		} else if name == compose.Stdin {
			contents[name] = text
		}
		names = append(names, name)
	}
	return names, contents
}

// convertQuietly converts a project without printing its warnings.
func convertQuietly(ctx context.Context, input compose.Options) (*compose.Manifest, error) {
	project, err := compose.Convert(ctx, input)
	var invalid compose.Refusals
	var inspection *compose.InspectError
	switch {
	case errors.As(err, &inspection):
		return nil, inspection.Err
	case errors.As(err, &invalid):
		return nil, manifest.ValidationError(invalid)
	case err != nil:
		return nil, clierr.Unreadable(err)
	}
	return project, nil
}

func convert(ctx context.Context, opt *options.Options, input compose.Options) (*manifest.Manifest, error) {
	project, err := convertQuietly(ctx, input)
	if err != nil {
		return nil, err
	}
	return report(ctx, opt, project)
}

// report prints the warnings of a project, and returns its manifest.
func report(ctx context.Context, opt *options.Options, project *compose.Manifest) (*manifest.Manifest, error) {
	if !opt.AllWarnings {
		opt.Session.ShownWarnings = live.ShownWarnings(ctx, opt, project.Project)
	}
	var warnings []cmdutil.StandingWarning
	for _, note := range project.Warnings {
		warnings = append(warnings, cmdutil.StandingWarning{At: note.At, Text: note.Text, NeedsAction: note.NeedsAction})
	}
	opt.Session.WarnIfNew(warnings...)

	return manifest.FromProject(project)
}
