package moveout

import (
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// planLocal selects the volumes that the node gives to Docker itself: the directories on this node that become
// volumes of Docker's, and those that projects share.
func (c *command) planLocal(p *plan) error {
	for i := range p.volumes {
		v := &p.volumes[i]
		if v.written != "" {
			continue
		}

		v.View = slices.ContainsFunc(p.record.Volumes, func(old dockerproject.Volume) bool { return old.Claim == v.Claim && old.View })
		if c.isLocalDirectory(p, v.Claim) {
			v.ID = p.claim(v.Claim).volume.GetVolume()
		}
	}
	if err := c.planShared(p); err != nil {
		return err
	}

	for i := range p.volumes {
		v := &p.volumes[i]
		expected := filepath.Join(c.Info.DockerRootDir, "volumes", v.Name, "_data")
		c.chooseTransfer(&v.Volume, resolveLinks(expected))
	}
	return nil
}

func (p *plan) claim(name string) claim {
	return p.claims[slices.IndexFunc(p.claims, func(c claim) bool { return c.name == name })]
}

func (c *command) isLocalDirectory(p *plan, claim string) bool {
	info := p.claim(claim).volume
	isChanging := info.GetConverting() || info.GetMovingTo() != ""
	if c.Storage.VolumeDir == "" || info.GetNode() != c.Node || info.GetMirror() != nil || isChanging {
		return false
	}
	return !isMissing(c.Storage.DataPath(info.GetVolume())) // no container may have used it yet
}

// chooseTransfer sets Copied for a volume whose data Docker stores at path.
func (c *command) chooseTransfer(v *dockerproject.Volume, path string) {
	dir := filepath.Dir(path)
	switch {
	case v.ID != "":
		v.Copied = !volumeswap.CanRename(c.Storage.VolumeDir, dir)
	case v.Shared != "":
		v.Copied = !volumeswap.CanRename(c.Storage.SharedDir, dir)
	}
}

// planShared adds the volumes that became host paths in the move in.
func (c *command) planShared(p *plan) error {
	if p.placement == nil {
		return nil
	}

	for _, shared := range p.placement.Spec.SharedVolumes {
		if !volumeswap.Contains(c.Storage.SharedDir, shared.Path) {
			continue // the project only reads Docker's path
		}
		i := slices.IndexFunc(p.record.Volumes, func(v dockerproject.Volume) bool { return v.Shared == shared.Path })
		if i < 0 || p.placement.Spec.Node != c.Node {
			return clierr.Failed("mount that directory instead of the volume, and apply the file", "Docker on this node has no place for %s", shared.Path)
		}
		if _, converted := p.placement.Status.VolumeOf(shared.Path); converted {
			return clierr.Failed(`run "skein volume mirror --off `+shared.Path+`" first`, "the shared volume %s has been converted", p.record.Volumes[i].Name)
		}

		p.volumes = append(p.volumes, volume{Volume: p.record.Volumes[i], node: c.Node})
		p.inPlace = slices.DeleteFunc(p.inPlace, func(path string) bool { return volumeswap.Contains(shared.Path, path) })
	}
	return nil
}

// isRenamed reports whether Docker gets the very directory that skein has used.
func (v volume) isRenamed() bool { return v.IsLocal() && !v.Copied }

// keepsReading reports whether a running container sees the volume's data both before and after the move.
func (v volume) keepsReading(m dockerengine.Mount) bool {
	return v.isRenamed() && v.View && m.Type == mount.TypeVolume && !m.RW
}

// checkShared refuses the plans unless they include every project that writes to one of their volumes.
func checkShared(plans []*plan, records []*dockerproject.Project) error {
	for _, r := range records {
		moves := slices.ContainsFunc(plans, func(p *plan) bool { return p.namespace == r.Namespace })
		if moves || r.Phase == dockerproject.Returned {
			continue
		}

		for _, p := range plans {
			if name := sharedVolume(&p.record, r); name != "" {
				return clierr.Failed("", "project %s stays in skein, because it shares the volume %s with %s, which cannot move", p.namespace, name, r.Namespace)
			}
		}
	}
	return nil
}

// sharedVolume returns the name of a volume to which two projects write, or "". Both may be nil.
func sharedVolume(a, b *dockerproject.Project) string {
	if a == nil || b == nil || a.Node != b.Node {
		return ""
	}
	for _, v := range a.Volumes {
		if v.Shared != "" && slices.ContainsFunc(b.Volumes, func(other dockerproject.Volume) bool { return other.Shared == v.Shared }) {
			return v.Name
		}
	}
	return ""
}
