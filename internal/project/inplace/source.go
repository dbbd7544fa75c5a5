package inplace

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// The prefixes of the source of a claim that stores a directory or a file.
const (
	directoryPrefix = "dir:"
	filePrefix      = "file:"
)

const maxClaimName = 50

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// SourceOf returns the source annotation of a volume's claim. It is the one that an ordinary project would
// use, so that a preview finds the data.
func (s *Spec) SourceOf(v Volume) string {
	prefix := directoryPrefix
	if v.File {
		prefix = filePrefix
	}
	return prefix + strings.TrimPrefix(v.Path, strings.TrimSuffix(s.Directory, "/")+"/")
}

// VolumeFor is the inverse of SourceOf. ok is false if the claim stores no file or directory of the host.
func (s *Spec) VolumeFor(claim, source string) (v Volume, ok bool) {
	if name, isFile := strings.CutPrefix(source, filePrefix); isFile {
		return Volume{Path: s.Resolve(name), Claim: claim, File: true}, true
	}
	if name, isDirectory := strings.CutPrefix(source, directoryPrefix); isDirectory {
		return Volume{Path: s.Resolve(name), Claim: claim}, true
	}
	return Volume{}, false
}

// Resolve returns the path on the node for one that is written as in the project's Compose file.
func (s *Spec) Resolve(name string) string {
	if rest, ok := strings.CutPrefix(name, "~/"); ok && s.Home != "" {
		return path.Join(s.Home, rest)
	}
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(s.Directory, name)
}

// ClaimName returns the name of the claim into which a conversion moves a source. If that name is taken, the
// conversion appends a hyphen and a number.
func ClaimName(source string) string {
	name := notInNames.ReplaceAllString(strings.ToLower(source), "-")
	return strings.Trim(name[:min(len(name), maxClaimName)], "-")
}

// Overlaps reports whether a path is, contains or is inside that of one of the volumes.
func Overlaps(volumes []Volume, name string) bool {
	return slices.ContainsFunc(volumes, func(v Volume) bool { return Within(name, v.Path) || Within(v.Path, name) })
}
