package clusterbackup

import (
	"slices"
	"strings"
)

// Projects describes the Compose projects of a backup, by the hashes of their namespaces.
type Projects struct {
	WithPaths    []string `json:"withPaths,omitempty"`    // the backup has a host path that they use
	LackingPaths []string `json:"lackingPaths,omitempty"` // it could not save such a path
	Split        []string `json:"split,omitempty"`        // their data is not from one instant
}

func (p Projects) equal(other Projects) bool {
	return slices.Equal(p.WithPaths, other.WithPaths) && slices.Equal(p.LackingPaths, other.LackingPaths) && slices.Equal(p.Split, other.Split)
}

func (r *Record) hashProjects(c *Contents) Projects {
	hashAll := func(namespaces []string) (hashes []string) {
		for _, namespace := range namespaces {
			hashes = append(hashes, r.hash(namespace))
		}
		return sortedSet(hashes)
	}

	var split []string
	for _, instant := range c.SplitProjects() {
		split = append(split, instant.Namespace)
	}
	with, lacking := c.PathProjects()
	return Projects{WithPaths: hashAll(with), LackingPaths: hashAll(lacking), Split: hashAll(split)}
}

// PathProjects returns the sorted namespaces that use a saved host path, and those that use a missing one.
func (c *Contents) PathProjects() (with, lacking []string) {
	for _, p := range c.Paths() {
		with = append(with, p.Namespaces()...)
	}
	for _, p := range c.MissingPaths {
		lacking = append(lacking, p.Namespaces()...)
	}
	return sortedSet(with), sortedSet(lacking)
}

// HasDataOf reports whether the backup has a claim or a host path of a namespace.
func (r *Record) HasDataOf(namespace string) bool {
	return r.listsClaimIn(r.Claims, namespace) || slices.Contains(r.Projects.WithPaths, r.hash(namespace))
}

// LacksDataOf reports whether a claim or a host path of a namespace could not be saved.
func (r *Record) LacksDataOf(namespace string) bool {
	return r.listsClaimIn(r.Missing, namespace) || slices.Contains(r.Projects.LackingPaths, r.hash(namespace))
}

// IsSplit reports whether the data of a project is from several instants.
func (r *Record) IsSplit(namespace string) bool {
	return slices.Contains(r.Projects.Split, r.hash(namespace))
}

func (r *Record) listsClaimIn(hashes []string, namespace string) bool {
	prefix := r.hash(namespace) + "/"
	return slices.ContainsFunc(hashes, func(hash string) bool { return strings.HasPrefix(hash, prefix) })
}
