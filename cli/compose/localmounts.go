package compose

import (
	"cmp"
	"encoding/base64"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/mountopts"
)

// A local path is the source of a bind mount whose files are on the user's computer. Small
// read-only paths are sent as Secrets. All other paths are stored in claims.
//
// A root is a local path that has its own claim. Every path is stored in exactly one place: the
// claim of the deepest root that contains it. A path below a root is mounted as a subPath of the
// root's claim. A root can also be below a mounted directory, if it got its claim before that
// directory was mounted. The root's claim is then mounted on top of the directory.

// ChecksumAnnotation is a claim annotation that holds the checksum of the claim's local directory
// as of the last apply.
const ChecksumAnnotation = "compose.skein.dev/folder"

// rootAnnotation is a claim annotation that holds the owner and mode with which the claim's volume
// was created. If they were read from the local directory each time, a later change to that
// directory would change the Pod templates.
const rootAnnotation = "compose.skein.dev/root"

// filesAnnotation is a Pod template annotation that holds a checksum of the single files that are
// mounted from claims. A container still sees the old contents after such a file is replaced, so an
// edit must restart the container.
const filesAnnotation = "compose.skein.dev/files"

// LocalCopy is a local directory or file that is copied into a claim.
type LocalCopy struct {
	Claim, Path, At string
	IsFile          bool     // the claim holds only this file, under its base name
	Nested          []Nested // paths below Path that other claims store
	Mounted         []string // paths below Path that services mount separately
	Recovered       bool     // the claim was undeleted or restored, and has lost its annotations

	App, Image string // from the first service that mounts it
	// Target is the mount path in that service, if it mounts all of Path in the first container of a
	// Deployment.
	Target   string
	ReadOnly bool // that service cannot write to it
}

// LocalCopyOf returns the local files of a claim, if it has any that can be listed.
func (m *Manifest) LocalCopyOf(claim string) (LocalCopy, bool) {
	i := slices.IndexFunc(m.LocalCopies, func(dir LocalCopy) bool { return dir.Claim == claim })
	if i < 0 {
		return LocalCopy{}, false
	}
	return m.LocalCopies[i], true
}

// Nested is a file or directory below a LocalCopy, as a slash-separated relative path.
type Nested struct {
	Path   string
	IsFile bool
}

// A localRoot is a local path that has its own claim.
type localRoot struct {
	source, path string
	file         bool
}

// contains returns the path of name relative to the root, and whether name is inside the root. A
// path that leaves the root through a symbolic link counts as outside.
func (r localRoot) contains(name string) (rel string, ok bool) {
	rel, err := filepath.Rel(r.path, name)
	if err != nil || !filepath.IsLocal(rel) || r.file && rel != "." {
		return "", false
	}
	return filepath.ToSlash(rel), filepath.Join(resolveLinks(r.path), rel) == resolveLinks(name)
}

// resolveLinks follows the symbolic links in the part of a path that exists.
func resolveLinks(name string) string {
	if resolved, err := filepath.EvalSymlinks(name); err == nil {
		return resolved
	}
	if parent := filepath.Dir(name); parent != name {
		return filepath.Join(resolveLinks(parent), filepath.Base(name))
	}
	return name
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && !info.IsDir()
}

// isLocal reports whether a mount refers to a local path: one that is written relative to the
// Compose file or to ~, or that is inside the project's directory. A project in place has none.
func (c *converter) isLocal(m volumeMount) bool {
	if c.placing != nil || m.Type != types.VolumeTypeBind || slices.Contains(engineSockets, filepath.ToSlash(m.Source)) {
		return false
	}
	inside, err := filepath.Rel(c.project.WorkingDir, m.Source)
	return m.relative || err == nil && filepath.IsLocal(inside)
}

// localSource returns the SourceAnnotation value for a local path. kind is its prefix.
func (c *converter) localSource(kind, name string) string {
	rel, err := filepath.Rel(c.project.WorkingDir, name)
	if err != nil {
		return kind + filepath.ToSlash(name)
	}
	if home, err := os.UserHomeDir(); err == nil && !filepath.IsLocal(rel) && c.writtenWithHome(name) {
		if inHome, err := filepath.Rel(home, name); err == nil {
			return kind + "~/" + filepath.ToSlash(inHome)
		}
	}
	return kind + filepath.ToSlash(rel)
}

// displayPath returns a local path as it would be written in the Compose file.
func (c *converter) displayPath(name string) string {
	return LocalPath(c.localSource(sourceDirectory, name))
}

// writtenWithHome reports whether the Compose file specifies the path name with a leading ~. Such a
// path stays the same when the project's directory is moved.
func (c *converter) writtenWithHome(name string) bool {
	return slices.ContainsFunc(c.allServices(), func(s types.ServiceConfig) bool {
		return slices.ContainsFunc(c.ownMounts(s), func(m volumeMount) bool { return m.inHome && m.Source == name })
	})
}

// localRootOf is the inverse of localSource. It returns false if source is not a local path.
func (c *converter) localRootOf(source string) (localRoot, bool) {
	return resolveSource(c.project.WorkingDir, source)
}

// resolveSource is like localRootOf for the project in the directory base.
func resolveSource(base, source string) (localRoot, bool) {
	kind, name, _ := strings.Cut(source, ":")
	if kind+":" != sourceDirectory && kind+":" != sourceFile {
		return localRoot{}, false
	}
	if rest, ok := strings.CutPrefix(name, "~/"); ok {
		base, _ = os.UserHomeDir() // the source is relative to the home directory
		name = rest
	}

	name = filepath.FromSlash(name)
	if !filepath.IsAbs(name) {
		name = filepath.Join(base, name)
	}
	return localRoot{source: source, path: name, file: kind+":" == sourceFile}, true
}

// planLocalRoots fills c.claims.local with the local paths that already have a claim and those that
// need a new one.
func (c *converter) planLocalRoots() {
	for _, source := range sortedKeys(c.claims.names) {
		if root, ok := c.localRootOf(source); ok {
			if info, err := os.Stat(root.path); err != nil || info.IsDir() != root.file {
				c.claims.local = append(c.claims.local, root)
			}
		}
	}
	mounts := c.localMounts()
	// Handle writable mounts first: once they have their own claims, the rest of an enclosing
	// read-only directory may fit in a Secret. Handle parents before their children.
	rank := map[bool]int{true: 1}
	slices.SortStableFunc(mounts, func(a, b volumeMount) int {
		return cmp.Or(rank[a.ReadOnly]-rank[b.ReadOnly], len(a.Source)-len(b.Source))
	})
	for _, m := range mounts {
		if _, ok := c.containingRoot(m.Source); ok || !c.needsClaim(m) {
			continue
		}
		root := localRoot{source: c.localSource(sourceDirectory, m.Source), path: m.Source}
		if isFile(m.Source) {
			root.source = c.localSource(sourceFile, m.Source)
			root.file = true
		}
		c.claims.local = append(c.claims.local, root)
	}
}

// localMounts returns the local mounts of the active services.
func (c *converter) localMounts() []volumeMount {
	var mounts []volumeMount
	for _, name := range c.project.ServiceNames() {
		mounts = append(mounts, c.ownMounts(c.project.Services[name])...)
	}
	return slices.DeleteFunc(mounts, func(m volumeMount) bool { return !c.isLocal(m) })
}

func (c *converter) needsClaim(m volumeMount) bool {
	info, err := os.Stat(m.Source)
	switch {
	case err != nil:
		return !looksLikeFile(m.Source, m.Target) && m.mayCreateSource()
	case info.IsDir() && m.ReadOnly:
		_, small := smallFiles(m.Source, c.nestedIn(m.Source))
		return !small
	case info.IsDir():
		return true
	}
	return info.Mode().IsRegular() && (info.Size() > maxConfig || !m.ReadOnly && c.claims.connected && !isGlobal(m.owner))
}

// containingRoot returns the root whose claim stores a path.
func (c *converter) containingRoot(name string) (deepest localRoot, ok bool) {
	for _, root := range c.claims.local {
		if _, inside := root.contains(name); inside && len(root.path) > len(deepest.path) {
			deepest = root
			ok = true
		}
	}
	return deepest, ok
}

// nestedIn returns the roots below a directory.
func (c *converter) nestedIn(dir string) []Nested {
	var nested []Nested
	for _, root := range c.claims.local {
		if rel, ok := (localRoot{path: dir}).contains(root.path); ok && rel != "." {
			nested = append(nested, Nested{Path: rel, IsFile: root.file})
		}
	}
	slices.SortFunc(nested, func(a, b Nested) int { return strings.Compare(a.Path, b.Path) })
	return nested
}

// localMount returns the volume mounts for a local path: first the mount of the path itself, then
// the mounts of the roots below it.
func (p *pod) localMount(m volumeMount) []*corev1.VolumeMount {
	if p.c.refuseIfFetched(m.Source, m.at) {
		return nil
	}
	var first *corev1.VolumeMount
	if root, ok := p.c.containingRoot(m.Source); ok {
		first = p.mountRoot(root, m)
	} else {
		first = p.mountSecret(m)
		if first == nil {
			return nil
		}
	}
	mounts := []*corev1.VolumeMount{first}
	for _, nested := range p.c.nestedIn(m.Source) {
		inner := m
		inner.Source = filepath.Join(m.Source, filepath.FromSlash(nested.Path))
		inner.Target = path.Join(m.Target, nested.Path)
		root, _ := p.c.containingRoot(inner.Source)
		mounts = append(mounts, p.mountRoot(root, inner))
	}
	return mounts
}

// mountSecret mounts a local path that no claim stores.
func (p *pod) mountSecret(m volumeMount) *corev1.VolumeMount {
	mount := m.unnamed()
	info, err := os.Stat(m.Source)
	switch {
	case err != nil && looksLikeFile(m.Source, m.Target):
		p.c.refuse(m.at, suggestFile(m.Source), "file %s does not exist", m.Source)
		return nil
	case err != nil:
		p.c.refuse(m.at, suggestFile(m.Source), "directory %s does not exist", m.Source)
		return nil
	case info.IsDir():
		files, _ := smallFiles(m.Source, p.c.nestedIn(m.Source))
		name := p.c.files(m.Source, m.at, files, secretKind)
		volume := p.volume(name, secretKind.source(name, defaultMode(files), items(files)))
		mount.Name = volume
		p.recordOwner(volume, files...)
		// A DaemonSet is not restarted when a Secret changes. It needs the usual layout with
		// symbolic links, through which the node updates the files in place.
		p.setOptions(volume, mountopts.Options{Plain: !isGlobal(p.group[0])})
		return mount
	case !m.ReadOnly && isGlobal(m.owner):
		p.c.warn(m.at, "%s is mounted read-only, because the service runs on every node", p.c.displayPath(m.Source))
	case !m.ReadOnly && !p.c.claims.connected:
		p.c.warn(m.at, "%s is read-only in this output; \"skein apply\" copies it into a writable volume", p.c.displayPath(m.Source))
	}
	return p.file(m.Source, m.at, mount, secretKind)
}

// mountRoot mounts a local path from the claim of a root.
func (p *pod) mountRoot(root localRoot, m volumeMount) *corev1.VolumeMount {
	want := claimSpec{Claim: Claim{Source: root.source, At: m.at, legacyName: p.c.legacyDirectoryName(root.path)}, annotations: map[string]string{}}
	want.Path = root.path
	want.Written = p.c.hasWriter(root.path)
	mount := m.unnamed()
	var options mountopts.Options
	if root.file {
		want.annotations[mountopts.AnnotationReserve] = smallReservation
		mount.SubPath = filepath.Base(root.path)
	} else if rel, _ := root.contains(m.Source); rel != "." {
		mount.SubPath = rel
	}
	if text := p.c.initialRoot(root); text != "" && options.Set(text) == nil {
		want.annotations[rootAnnotation] = text
	}
	claim, added := p.c.addClaim(want)
	if added {
		p.addLocalCopy(root, claim, m)
	}
	staysEmpty := m.ReadOnly && p.c.claims.find(claim) == nil && !p.c.hasWriter(m.Source)
	if staysEmpty && isAbsent(m.Source) && m.mayCreateSource() {
		text := "directory " + m.Source + " does not exist, so an empty read-only directory is mounted"
		if similar := suggestFile(m.Source); similar != "" {
			text += "; " + similar
		}
		p.c.warn(m.at, "%s", text)
	} else {
		p.c.recordMissing(claim, m)
	}
	if file, err := readFile(m.Source); err == nil && !p.c.runsOnce(p.group[0]) {
		p.annotations[filesAnnotation] = uniqueName("", p.annotations[filesAnnotation]+string(file.text))
	}
	mount.Name = p.claimVolume(claim, m, options)
	return mount
}

// claimedData returns the encoded contents of the small files and read-only directories that
// services mount from claims. A Job's version includes these contents, just as it would if they
// were stored in Secrets.
func (c *converter) claimedData(services []types.ServiceConfig) []string {
	var out []string
	for _, s := range services {
		for _, m := range c.allMounts(s) {
			if _, claimed := c.containingRoot(m.Source); !claimed || !c.isLocal(m) {
				continue
			}
			files, small := smallFiles(m.Source, c.nestedIn(m.Source))
			if !small || !m.ReadOnly && !isFile(m.Source) {
				continue
			}
			for _, file := range files {
				out = append(out, base64.StdEncoding.EncodeToString(file.text))
			}
		}
	}
	return out
}

// hasWriter reports whether a service can write to a directory, or to a part of it.
func (c *converter) hasWriter(dir string) bool {
	return slices.ContainsFunc(c.localMounts(), func(m volumeMount) bool {
		_, above := (localRoot{path: m.Source}).contains(dir)
		_, inside := (localRoot{path: dir}).contains(m.Source)
		return !m.ReadOnly && (above || inside)
	})
}

// initialRoot returns the owner and mode, as mount options, for the volume of a directory that has
// no files to copy. If the directory does not exist, the volume is owned by root, as in Docker.
// Local owners are used only on Linux, because Docker does not enforce them on other systems.
func (c *converter) initialRoot(root localRoot) string {
	if claim := c.claims.find(c.claimName(root.source)); claim != nil {
		return claim.Annotations[rootAnnotation]
	}
	if runtime.GOOS != "linux" || root.file || hasFiles(root.path) {
		return ""
	}
	options := mountopts.Options{Mode: new(uint32(0o755))}
	if info, err := os.Stat(root.path); err == nil {
		uid, gid := fileOwner(info)
		mode := uint32(info.Mode().Perm())
		for flag, bit := range map[os.FileMode]uint32{os.ModeSetgid: 0o2000, os.ModeSticky: 0o1000} {
			if info.Mode()&flag != 0 {
				mode |= bit
			}
		}
		options = mountopts.Options{Mode: &mode, UID: &uid, GID: &gid}
	}
	return options.String()
}

// addLocalCopy adds a LocalCopy to the manifest, so that the caller of Convert copies root into its
// claim. A root without files is copied only if it contains nested roots. The copy creates their
// mount points, which could not be created later in a read-only mount.
func (p *pod) addLocalCopy(root localRoot, claim string, m volumeMount) {
	local := LocalCopy{Claim: claim, Path: root.path, At: m.at, IsFile: root.file, Nested: p.c.nestedIn(root.path), App: p.app, Image: m.owner.Image}
	if !isFile(root.path) && !hasFiles(root.path) && len(local.Nested) == 0 || p.c.refuseIfFetched(root.path, m.at) {
		return
	}
	if stored := p.c.claims.find(claim); stored != nil {
		local.Recovered = stored.Annotations[SourceAnnotation] == ""
	}

	local.ReadOnly = m.ReadOnly
	first := p.group[0]
	isDeployment := !isGlobal(first) && !isScheduled(first) && !p.c.runsOnce(first)
	if m.Source == root.path && isDeployment && m.owner.Name == first.Name {
		local.Target = m.Target
	}
	for _, other := range p.c.localMounts() {
		if rel, ok := root.contains(other.Source); ok && rel != "." && !slices.Contains(local.Mounted, rel) {
			local.Mounted = append(local.Mounted, rel)
		}
	}
	p.c.out.LocalCopies = append(p.c.out.LocalCopies, local)
}
