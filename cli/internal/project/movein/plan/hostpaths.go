package plan

import (
	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// A HostPath is the state of a path on the host.
type HostPath struct {
	Missing bool
	Real    string // without symbolic links
	Links   []Link // among its elements
}

// A Link is a symbolic link. The directory of Path, and Target, have no further links.
type Link struct{ Path, Target string }

// checkMissingPaths refuses a project whose directories were renamed. A running container still has its
// files then, but any new start, also that of a fallback, gets an empty directory.
func (p *Project) checkMissingPaths(in *Input) {
	for _, c := range p.Containers {
		hadData := c.State.Running || in.HostPaths[p.Directory].Missing
		for _, m := range c.Mounts {
			if hadData && m.Type == mount.TypeBind && in.HostPaths[m.Source].Missing {
				p.refuse("if you have renamed it or a directory above it, rename that back",
					"%s mounts %s, which no longer exists, so it would start without its files", c.Name, m.Source)
			}
		}
	}
}

// checkLinks predicts the node's refusal of a link that leads out of a directory to which containers can write.
func (p *Project) checkLinks(in *Input) {
	for _, mounted := range p.Manifest.Placed {
		for _, link := range in.HostPaths[mounted.Path].Links {
			for _, dir := range in.Writable {
				root := in.HostPaths[dir].Real
				isInside := root != "" && inplace.Within(link.Path, root)
				if isInside && !inplace.Within(link.Target, root) {
					p.refuse("mount "+in.HostPaths[mounted.Path].Real+` instead, and run "docker compose up -d"`,
						"%s mounts %s, but the symbolic link %s leads out of %s, which containers can write to", mounted.Service, mounted.Path, link.Path, dir)
				}
			}
		}
	}
}
