package node

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// A pathGrant is the permission of a namespace's ProjectPlacement for one mount.
type pathGrant struct {
	project   *placement.ProjectPlacement
	request   inplace.Path
	untrusted []string // see volume.ResolveHost
	// anyPath means that the namespace may mount every host path, so no link leads anywhere new.
	anyPath bool
}

// grantOf returns the grant for a container's mount of v, or nil if it has none. It refuses a mount whose
// data is being moved, or is somewhere else. v may be nil.
func (w *podWorker) grantOf(pod *corev1.Pod, m *corev1.VolumeMount, v *corev1.Volume) (*pathGrant, error) {
	if v == nil {
		return nil, nil
	}
	template, _ := object.PodTemplateOf(pod)
	store := w.node.cfg.Replica.Store()

	if claim := core.ClaimOf(pod, v); claim != "" {
		own, err := object.PlacementOf(store, pod.Namespace)
		if own == nil {
			return nil, err
		}
		mounts, _ := placement.MountsOf(template)
		return nil, checkPlacedClaim(own, claim, mounts.Paths[v.Name])
	}
	if v.HostPath == nil {
		return nil, nil
	}

	local, err := object.PlacementsOn(store, w.node.cfg.Name)
	if err != nil {
		return nil, err
	}
	grant := &pathGrant{request: placement.Request(template, v), anyPath: w.node.podConfig.Allowed(pod.Namespace).HostPaths}
	grant.request.ReadOnly = m.ReadOnly // that of the other containers does not matter
	grant.untrusted = placement.UntrustedIn(local)
	for _, p := range local {
		if err := checkPlacedPath(p, pod.Namespace, path.Clean(v.HostPath.Path)); err != nil {
			return nil, err
		}
		if p.Namespace == pod.Namespace && p.Spec.Allows(grant.request) {
			grant.project = p
		}
	}

	if grant.project == nil {
		return nil, nil
	}

	// A container could create a file for any device in the directory, and then request that as a device.
	if !grant.anyPath && !grant.request.Device && amongDevices(&grant.project.Spec, grant.request.Path) {
		grant.request.ReadOnly = true
	}
	return grant, nil
}

// amongDevices reports whether a path is within one that is granted as a device.
func amongDevices(spec *inplace.Spec, name string) bool {
	return slices.ContainsFunc(spec.Paths, func(p inplace.Path) bool { return p.Device && inplace.Within(name, p.Path) })
}

// checkPlacedClaim refuses a claim whose data returns to a host path. placed is the path that the Pod's
// volume stands for, or "".
func checkPlacedClaim(p *placement.ProjectPlacement, claim, placed string) error {
	if slices.ContainsFunc(p.Status.Move.Stopped(), func(v inplace.Volume) bool { return v.Claim == claim }) {
		return fmt.Errorf("waiting for %s", p.Status.Move.Describe())
	}
	if _, converted := p.Status.VolumeOf(placed); placed != "" && !converted {
		return fmt.Errorf("the data of persistentvolumeclaim/%s has returned to %s; delete the Pod", claim, placed)
	}
	return nil
}

// checkPlacedPath refuses a path whose data a project moves or has moved into a claim. namespace is that
// of the Pod.
func checkPlacedPath(p *placement.ProjectPlacement, namespace, name string) error {
	_, held := inplace.Containing(p.Status.Move.Stopped(), name)
	_, aboveHeld := inplace.Below(p.Status.Move.Held(), name) // a link there could redirect the move
	if held || aboveHeld {
		return fmt.Errorf("waiting for %s", p.Status.Move.Describe())
	}
	if v, converted := p.Status.VolumeOf(name); converted {
		return fmt.Errorf("the data of %s is in persistentvolumeclaim/%s of project %s", name, v.Claim, p.Namespace)
	}
	if v, incomplete := inplace.Below(p.Status.Volumes, name); incomplete && namespace == p.Namespace {
		return fmt.Errorf(`%s lacks %s, whose data is in persistentvolumeclaim/%s; move it back with "%s"`,
			name, v.Path, v.Claim, inplace.ReturnCommand(p.Namespace, v.Path))
	}
	return nil
}

// mayMountHostPaths reports whether a Pod's namespace allows any host path on this node.
func (w *podWorker) mayMountHostPaths(pod *corev1.Pod) bool {
	if w.node.podConfig.Allowed(pod.Namespace).HostPaths {
		return true
	}
	own, _ := object.PlacementOf(w.node.cfg.Replica.Store(), pod.Namespace) // grantOf reports errors
	return own != nil && own.Spec.Node == w.node.cfg.Name
}

func withHostPaths(spec container.Spec) *container.Spec {
	spec.Security.Allowed.HostPaths = true
	return &spec
}

// A grantMounter mounts a host path within the limits of its grant.
type grantMounter struct {
	mounter
	grant *pathGrant
}

func (g grantMounter) Host(pod, attempt string, number int, name string, kind volume.HostType, sub string) (string, error) {
	if isMissing(name) {
		if err := g.grant.checkMayCreate(name); err != nil {
			return "", err
		}
	}
	if g.grant.anyPath || g.grant.request.Device {
		return g.mounter.Host(pod, attempt, number, name, kind, sub)
	}

	resolved, err := volume.ResolveHost(name, g.grant.untrusted)
	if err != nil {
		return "", err
	}
	kind = volume.HostExact
	if g.grant.request.ReadOnly {
		kind = volume.HostExactReadOnly
	}
	return g.mounter.Host(pod, attempt, number, resolved, kind, sub)
}

// checkMayCreate refuses to give a service an empty directory if its data is probably somewhere else. That
// happens after a restore on another server or from before a move, and with a disk that is not mounted.
func (g *pathGrant) checkMayCreate(name string) error {
	spec := &g.project.Spec
	if isMissing(spec.Directory) {
		return fmt.Errorf("neither %s nor the project's directory %s exists on node %s; put the project's files there", name, spec.Directory, spec.Node)
	}

	untrusted := g.untrusted
	if g.anyPath {
		untrusted = nil
	}
	missing, err := volume.ResolveHost(name, untrusted)
	if err != nil {
		return err
	}
	for isMissing(path.Dir(missing)) {
		missing = path.Dir(missing)
	}

	siblings, _ := os.ReadDir(path.Dir(missing)) // the mount reports errors
	for _, sibling := range slices.Backward(siblings) {
		if strings.HasPrefix(sibling.Name(), path.Base(missing)+inplace.MovedMark) {
			return fmt.Errorf("%s on node %s was renamed to %s for a conversion; put the current data there, or create it to start empty",
				missing, spec.Node, sibling.Name())
		}
	}
	return nil
}

// limit returns the mount with the access of the grant. A read-only one receives later mounts only if the
// grant allows that, because they could be writable.
func (g *pathGrant) limit(m corev1.VolumeMount) *corev1.VolumeMount {
	m.ReadOnly = g.request.ReadOnly
	propagates := g.project.Spec.Allows(inplace.Path{Path: g.request.Path, ReadOnly: true, Propagates: true}) && !amongDevices(&g.project.Spec, g.request.Path)
	if m.ReadOnly && !g.anyPath && !propagates {
		m.MountPropagation = nil
	}
	return &m
}
