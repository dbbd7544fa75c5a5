package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// isUserPath reports whether the value of --path is written as in a Compose file. No claim starts like that.
func isUserPath(name string) bool { return name != "" && strings.ContainsRune("./~", rune(name[0])) }

// A foundPath is the place in a backup of a path that the user has named.
type foundPath struct {
	hostPart         *clusterbackup.Part // nil if a claim has the files
	namespace, claim string
	name             string // in the part
	base             string // of the path that the user has named
}

// projectFiles describes where a project of a backup keeps the paths of its Compose file.
type projectFiles struct {
	placement *inplace.Placement // nil unless the project is in place
	sources   map[string]string  // compose.SourceAnnotation by claim
}

// readProjectFiles returns the projects among the objects of a backup, by namespace.
func readProjectFiles(objects []byte) (map[string]*projectFiles, error) {
	var list struct{ Items []json.RawMessage }
	if err := json.Unmarshal(objects, &list); err != nil {
		return nil, err
	}

	projects := map[string]*projectFiles{}
	for _, raw := range list.Items {
		var item struct {
			Kind     string
			Metadata struct {
				Name, Namespace string
				Annotations     map[string]string
			}
		}
		if err := json.Unmarshal(raw, &item); err != nil {
			return nil, err
		}
		source := item.Metadata.Annotations[compose.SourceAnnotation]
		isLocalClaim := item.Kind == "PersistentVolumeClaim" && compose.IsLocal(source)
		if !isLocalClaim && item.Kind != inplace.Kind {
			continue
		}

		p := projects[item.Metadata.Namespace]
		if p == nil {
			p = &projectFiles{sources: map[string]string{}}
			projects[item.Metadata.Namespace] = p
		}
		if isLocalClaim {
			p.sources[item.Metadata.Name] = source
		} else if err := json.Unmarshal(raw, &p.placement); err != nil {
			return nil, err
		}
	}
	return projects, nil
}

// unknownDir stands for each directory above a project that copies its files. No file has this name.
const unknownDir = "\x00"

// spec returns the bases of the project's paths. Unknown ones are deep enough for a path with "..".
func (p *projectFiles) spec() *inplace.Spec {
	if p.placement != nil {
		return &p.placement.Spec
	}
	return &inplace.Spec{Directory: strings.Repeat("/"+unknownDir, 16), Home: "/" + unknownDir + "~"}
}

// volumes returns the paths whose data is in claims.
func (p *projectFiles) volumes() (volumes []inplace.Volume) {
	if p.placement != nil { // it may also have outdated claims
		return p.placement.Status.Volumes
	}
	for _, claim := range slices.Sorted(maps.Keys(p.sources)) {
		if v, ok := p.spec().VolumeFor(claim, p.sources[claim]); ok {
			volumes = append(volumes, v)
		}
	}
	slices.SortStableFunc(volumes, func(a, b inplace.Volume) int { return len(b.Path) - len(a.Path) }) // innermost first
	return volumes
}

// resolveUserPath finds a path in the selected namespace. Without one, it prefers the project in whose
// directory the command runs, and otherwise requires that only one project has the path.
func (b *chosenBackup) resolveUserPath(ctx context.Context, written string) (foundPath, error) {
	var projects map[string]*projectFiles
	for _, part := range b.Contents.Of(clusterbackup.Objects) {
		objects, err := b.ReadAll(ctx, part)
		if err != nil {
			return foundPath{}, b.location.explain(err)
		}
		projects, err = readProjectFiles(objects)
		if err != nil {
			return foundPath{}, fmt.Errorf("read the objects of backup %s: %w", b.Record.ID, err)
		}
	}
	maps.DeleteFunc(projects, func(namespace string, _ *projectFiles) bool { return !covers(b.scope, namespace) })

	written = filepath.ToSlash(written)
	matches := findUserPath(&b.Contents, projects, written)
	if cwd, err := os.Getwd(); err == nil && b.scope == "" && written[0] == '.' {
		if here := findUserPath(&b.Contents, projects, path.Join(filepath.ToSlash(cwd), written)); len(here) > 0 {
			matches = here
		}
	}

	switch len(matches) {
	case 0:
		return foundPath{}, b.noSuchUserPath(projects, written)
	case 1:
		return matches[0], nil
	}
	var namespaces []string
	for _, m := range matches {
		namespaces = append(namespaces, m.namespace)
	}
	return foundPath{}, clierr.Usage("select one with -n", "several projects have %s: %s", written, abbreviateClaims(namespaces))
}

// findUserPath returns the distinct places that a path stands for in the projects.
func findUserPath(contents *clusterbackup.Contents, projects map[string]*projectFiles, written string) (matches []foundPath) {
	for _, namespace := range slices.Sorted(maps.Keys(projects)) {
		p := projects[namespace]
		name := p.spec().Resolve(written)
		resolved := followLinks(contents, namespace, name)
		found := foundPath{namespace: namespace, base: strings.TrimPrefix(path.Base(name), unknownDir)}

		if v, converted := inplace.Containing(p.volumes(), name); converted {
			if v.File && name != v.Path {
				continue
			}
			found.claim = v.Claim
			found.name = v.SubPath(name)
		} else if part := innermostPart(contents, namespace, resolved); part != nil {
			found.hostPart = part
			found.name = inplace.Volume{Path: part.Path.Path, File: part.Path.File}.SubPath(resolved)
		} else {
			continue
		}

		isShared := slices.ContainsFunc(matches, func(m foundPath) bool {
			return m.hostPart != nil && m.hostPart == found.hostPart && m.name == found.name
		})
		if !isShared {
			matches = append(matches, found)
		}
	}
	return matches
}

// followLinks returns where a path of a namespace led when the backup was created.
func followLinks(contents *clusterbackup.Contents, namespace, name string) string {
	var uses []clusterbackup.PathUse
	for _, p := range contents.Paths() {
		uses = append(uses, p.Uses...)
	}
	for _, p := range slices.Concat(contents.MissingPaths, contents.OmittedPaths) {
		uses = append(uses, p.Uses...)
	}

	var innermost clusterbackup.PathUse
	for _, use := range uses {
		if use.Namespace == namespace && inplace.Within(name, use.Path) && len(use.Path) > len(innermost.Path) {
			innermost = use
		}
	}
	return innermost.Resolved() + strings.TrimPrefix(name, innermost.Path)
}

// innermostPart returns the host path that has the files of a namespace's path, or nil. That may be the path
// of another project, below one of the namespace. The result points into contents.
func innermostPart(contents *clusterbackup.Contents, namespace, name string) (found *clusterbackup.Part) {
	own := slices.DeleteFunc(contents.Paths(), func(p *clusterbackup.SavedPath) bool { return !slices.Contains(p.Namespaces(), namespace) })
	for i := range contents.Parts {
		saved := contents.Parts[i].Path
		if saved == nil || !inplace.Within(name, saved.Path) {
			continue
		}
		if !slices.Contains(own, saved) && !slices.ContainsFunc(own, saved.IsBelow) {
			continue
		}
		if saved.File && name != saved.Path {
			continue
		}
		if found == nil || len(saved.Path) > len(found.Path.Path) {
			found = &contents.Parts[i]
		}
	}
	return found
}

// noSuchUserPath returns the error for a path that is in no part of the backup.
func (b *chosenBackup) noSuchUserPath(projects map[string]*projectFiles, written string) error {
	for _, unsaved := range slices.Concat(b.Contents.MissingPaths, b.Contents.OmittedPaths) {
		isRequested := func(use clusterbackup.PathUse) bool {
			p := projects[use.Namespace]
			return p != nil && inplace.Within(followLinks(&b.Contents, use.Namespace, p.spec().Resolve(written)), unsaved.Path)
		}
		if !slices.ContainsFunc(unsaved.Uses, isRequested) {
			continue
		}

		hint := "no other backup in " + b.location.name + " is known to have it"
		if last := b.lastCopyOfPath(unsaved.Node, unsaved.Path); last != nil {
			hint = "use --from " + last.ID + ", the last backup that has it"
		}
		return clierr.Failed(hint, "backup %s lacks %s: %s", b.Record.ID, unsaved.Path, unsaved.Reason)
	}

	var names []string
	for _, saved := range b.Contents.Paths() {
		for _, use := range saved.Uses {
			if covers(b.scope, use.Namespace) {
				names = append(names, use.Name+" of "+use.Namespace)
			}
		}
	}
	for namespace, p := range projects {
		for _, source := range p.sources {
			names = append(names, compose.LocalPath(source)+" of "+namespace)
		}
	}
	slices.Sort(names)

	hint := "for a named volume, use --path CLAIM:PATH; the backup has " + b.describeClaims()
	if len(names) > 0 {
		hint = "choose a path in one of these: " + abbreviateClaims(slices.Compact(names))
	}
	return clierr.Failed(hint, "backup %s has no path %s", b.Record.ID, written)
}
