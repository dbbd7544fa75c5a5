package hostfiles

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

// resolve renames a candidate to its real path, and adds the links that lead there to its uses.
func (s *plan) resolve(c *candidate) error {
	resolved, err := volume.ResolveHost(c.path, s.untrusted)
	if err != nil || resolved == c.path {
		return err
	}
	links, err := s.linksIn(c.path)
	if err != nil {
		return err
	}
	if !utf8.ValidString(resolved) {
		return fmt.Errorf("%s leads to a path that is not UTF-8", c.path)
	}

	for i, use := range c.uses {
		c.uses[i] = proto.CloneOf(use)
		c.uses[i].RealPath = resolved
		c.uses[i].Links = links
	}
	s.movePatterns(c.path, resolved)
	c.path = resolved
	return nil
}

// linksIn returns the elements of a path that are symbolic links. A chain of links counts as one.
func (s *plan) linksIn(path string) (links []*skeinv1.HostLink, _ error) {
	dir := "/"
	for element := range strings.SplitSeq(path[1:], "/") {
		next := filepath.Join(dir, element)
		resolved, err := volume.ResolveHost(next, s.untrusted)
		if err != nil {
			return nil, err
		}
		dir = resolved

		if resolved != next {
			link, err := readLink(next, resolved)
			if err != nil {
				return nil, err
			}
			links = append(links, link)
		} else if len(links) > 0 {
			last := links[len(links)-1]
			last.Rest = filepath.Join(last.GetRest(), element)
		}
	}

	for i := 1; i < len(links); i++ { // the rest of a link includes the name of the next one
		links[i-1].Rest = filepath.Join(links[i-1].GetRest(), filepath.Base(links[i].GetPath()))
	}
	return links, nil
}

// readLink describes a link that leads to resolved.
func readLink(path, resolved string) (*skeinv1.HostLink, error) {
	target, err := os.Readlink(path)
	if err != nil {
		return nil, err
	}
	isDirect := filepath.Join(filepath.Dir(path), target) == resolved && !filepath.IsAbs(target)
	if !isDirect {
		target = resolved
	}
	if !utf8.ValidString(target) {
		return nil, fmt.Errorf("%s leads to a path that is not UTF-8", path)
	}

	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return nil, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	parents, err := parentsOf(path)
	return &skeinv1.HostLink{Path: path, Target: target, Uid: st.Uid, Gid: st.Gid, Parents: parents}, err
}

// movePatterns makes the patterns that start with a mounted name match the files that it leads to.
func (s *plan) movePatterns(name, resolved string) {
	quoted := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(resolved)
	for i, pattern := range s.exclude {
		if rest, ok := strings.CutPrefix(strings.TrimPrefix(pattern, "!"), name+"/"); ok {
			s.exclude[i] = strings.TrimSuffix(pattern, name+"/"+rest) + quoted + "/" + rest
		}
	}
}

// skipLinks keeps the planned paths from saving the links of the uses, which a restore creates by themselves.
func (s *plan) skipLinks() {
	var uses []*skeinv1.HostPathUse
	for _, p := range s.out.GetPaths() {
		uses = append(uses, p.GetPath().GetUses()...)
	}
	for _, p := range slices.Concat(s.out.GetMissing(), s.out.GetOmitted()) {
		uses = append(uses, p.GetUses()...)
	}

	for _, use := range uses {
		for _, link := range use.GetLinks() {
			s.skipInOuter(link.GetPath())
		}
	}
}

// resolvedPath returns the path of a use without symbolic links.
func resolvedPath(use *skeinv1.HostPathUse) string { return cmp.Or(use.GetRealPath(), use.GetPath()) }

// Names returns a saved path, followed by the other names under which projects mount its files.
func Names(p *skeinv1.SavedHostPath) []string {
	names := []string{p.GetPath()}
	for _, m := range p.GetUses() {
		use := clusterbackup.PathUse{Path: m.GetPath(), RealPath: m.GetRealPath()}
		if name := use.NameIn(p.GetPath()); use.RealPath != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
